"""The tokens and the cluster key of nodes with access control."""

KEY = "a key that all nodes of this cluster share"
READER, WRITER, ADMIN = "reader-token-0123456789", "writer-token-0123456789", "admin-token-0123456789+/="
SHOP = "shop-token-0123456789"
UNKNOWN = "unknown-token-0123456789"
TOKENS = f"""# who may do what
read {READER}
write {WRITER}
admin {ADMIN}
write {SHOP} shop- cart-
"""
SECRETS = (KEY, READER, WRITER, ADMIN, SHOP, UNKNOWN)


def bearer(token, **more):
    return {"Authorization": f"Bearer {token}", **more} if token else more


def write(path, text, mode=0o600):
    path.write_bytes(text if isinstance(text, bytes) else text.encode())
    path.chmod(mode)
    return str(path)


class Files:
    """What a node with tokens is started with."""

    def __init__(self, folder):
        self.tokens = folder / "tokens"
        self.arguments = ["--token-file", write(self.tokens, TOKENS),
                          "--cluster-key-file", write(folder / "key", KEY)]

    def replace(self, text):
        """As a careful program does."""
        write(self.tokens.with_suffix(".new"), text)
        self.tokens.with_suffix(".new").rename(self.tokens)
