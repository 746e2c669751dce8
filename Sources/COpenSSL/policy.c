// Restricts a context to what both kvd and the system's OpenSSL configuration permit.
#include <pthread.h>
#include <string.h>

#include "copenssl.h"

// kvd's key exchange groups with their codes (RFC 8446, section 4.2.7). The first two are cheap.
enum { group_count = 4, cheap_group_count = 2 };
static const struct {
  unsigned char code;
  int nid;
} groups[group_count] = {{29, NID_X25519}, {23, NID_X9_62_prime256v1}, {24, NID_secp384r1}, {25, NID_secp521r1}};

// Those that the system permits: one bit for each index of `groups`.
static unsigned system_groups;

// The groups that a ClientHello supports, in the same form.
static unsigned offered_groups(SSL *ssl) {
  const unsigned char *list;
  size_t count;
  unsigned found = 0;
  if (!SSL_client_hello_get0_ext(ssl, TLSEXT_TYPE_supported_groups, &list, &count)) return 0;
  // A length, and then two bytes per group.
  for (size_t at = 2; at + 1 < count; at += 2) {
    for (int index = 0; index < group_count; index++) {
      if (list[at] == 0 && list[at + 1] == groups[index].code) found |= 1u << index;
    }
  }
  return found;
}

static int list_groups(unsigned selection, int nids[group_count]) {
  int count = 0;
  for (int index = 0; index < group_count; index++) {
    if (selection >> index & 1) nids[count++] = groups[index].nid;
  }
  return count;
}

static int record_system_groups(SSL *ssl, int *alert, void *argument) {
  system_groups = offered_groups(ssl);
  return SSL_CLIENT_HELLO_ERROR;
}

// OpenSSL 3.0 has no getter for the configured groups, but the ClientHello of an unmodified context lists them.
static void find_system_groups(void) {
  SSL_CTX *context = SSL_CTX_new(TLS_method());
  if (!context) return;
  SSL_CTX_set_client_hello_cb(context, record_system_groups, NULL);
  kvd_tls_try_handshake(context);
  SSL_CTX_free(context);
  ERR_clear_error();
}

// A TLS 1.3 server accepts any key share that it supports, and P-384 makes a handshake eight times as expensive. If the
// client also supports a cheap group, an extra round trip to ask for that is better.
static int prefer_cheap_groups(SSL *ssl, int *alert, void *argument) {
  const unsigned char *shares;
  size_t count;
  unsigned cheap = system_groups & ((1u << cheap_group_count) - 1);
  if (SSL_client_hello_get0_ext(ssl, TLSEXT_TYPE_key_share, &shares, &count) && (offered_groups(ssl) & cheap)) {
    int nids[group_count];
    SSL_set1_groups(ssl, nids, list_groups(cheap, nids));
  }
  return SSL_CLIENT_HELLO_SUCCESS;
}

static bool restrict_groups(SSL_CTX *context) {
  static pthread_once_t once = PTHREAD_ONCE_INIT;
  pthread_once(&once, find_system_groups);
  // A system that permits only other groups, such as post-quantum ones, keeps its list.
  if (!system_groups) return true;
  int nids[group_count];
  SSL_CTX_set_client_hello_cb(context, prefer_cheap_groups, NULL);
  return SSL_CTX_set1_groups(context, nids, list_groups(system_groups, nids));
}

bool kvd_tls_has_cipher(const SSL_CTX *context, const char *name) {
  STACK_OF(SSL_CIPHER) *ciphers = SSL_CTX_get_ciphers(context);
  for (int index = 0; index < sk_SSL_CIPHER_num(ciphers); index++) {
    if (strcmp(SSL_CIPHER_get_name(sk_SSL_CIPHER_value(ciphers, index)), name) == 0) return true;
  }
  return false;
}

// Removes the ciphers that the context lacks from a list in which a colon follows each name.
static void keep_permitted(const SSL_CTX *context, char *list) {
  char *name = list;
  for (char *end; (end = strchr(name, ':'));) {
    *end = 0;
    bool is_permitted = kvd_tls_has_cipher(context, name);
    *end++ = ':';
    if (is_permitted) {
      name = end;
    } else {
      memmove(name, end, strlen(end) + 1);
    }
  }
  if (name > list) name[-1] = 0;
}

bool kvd_tls_restrict(SSL_CTX *context, int minimum_version) {
  char tls12[] =
      "ECDHE-ECDSA-AES128-GCM-SHA256:ECDHE-RSA-AES128-GCM-SHA256:ECDHE-ECDSA-AES256-GCM-SHA384:"
      "ECDHE-RSA-AES256-GCM-SHA384:ECDHE-ECDSA-CHACHA20-POLY1305:ECDHE-RSA-CHACHA20-POLY1305:";
  char tls13[] = "TLS_AES_128_GCM_SHA256:TLS_AES_256_GCM_SHA384:TLS_CHACHA20_POLY1305_SHA256:";
  keep_permitted(context, tls12);
  keep_permitted(context, tls13);
  // A version without a cipher must not be negotiated.
  if (!tls12[0]) minimum_version = TLS1_3_VERSION;
  if (!tls13[0] && minimum_version < TLS1_3_VERSION) SSL_CTX_set_options(context, SSL_OP_NO_TLSv1_3);
  bool is_strict_enough = SSL_CTX_get_min_proto_version(context) >= minimum_version;
  return (is_strict_enough || SSL_CTX_set_min_proto_version(context, minimum_version)) &&
         (!tls12[0] || SSL_CTX_set_cipher_list(context, tls12)) && SSL_CTX_set_ciphersuites(context, tls13) &&
         restrict_groups(context);
}
