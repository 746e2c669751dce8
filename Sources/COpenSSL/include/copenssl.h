// The system's OpenSSL 3: a BIO on caller-owned memory, and functions for the macros that Swift cannot import.
#ifndef KVD_COPENSSL_H
#define KVD_COPENSSL_H

#include <openssl/err.h>
#include <openssl/pem.h>
#include <openssl/ssl.h>
#include <openssl/x509v3.h>
#include <stdbool.h>

// The memory behind a BIO. Unlike BIO_s_mem, it reads input in place and lets its owner take the output buffer.
typedef struct {
  // Received bytes that OpenSSL has not read yet; borrowed.
  const void *input;
  size_t input_count;
  // Bytes to send; from malloc.
  void *output;
  size_t output_count;
  size_t output_capacity;
} kvd_tls_buffers;

// Makes room for `count` more bytes of output. Returns false if memory is exhausted.
bool kvd_tls_reserve(kvd_tls_buffers *buffers, size_t count);

// Returns a context with kvd's protocol settings; NULL on failure.
SSL_CTX *kvd_tls_context_new(int minimum_version);

// Limits a new context to the versions, ciphers and groups that both kvd and the system's configuration permit.
bool kvd_tls_restrict(SSL_CTX *context, int minimum_version);

// Whether the context may use the cipher with this OpenSSL name.
bool kvd_tls_has_cipher(const SSL_CTX *context, const char *name);

// Whether the key of the context's certificate spells out its elliptic curve, which RFC 5480 forbids.
bool kvd_tls_has_explicit_curve(const SSL_CTX *context);

// Runs a handshake in memory, with the context at both ends and without verification. Errors stay in the queue.
bool kvd_tls_try_handshake(SSL_CTX *context);

// Returns a connection that reads and writes `buffers`, which must outlive it; NULL on failure.
SSL *kvd_tls_new(SSL_CTX *context, kvd_tls_buffers *buffers);

// Appends an intermediate certificate to the context's chain.
bool kvd_tls_add_to_chain(SSL_CTX *context, X509 *certificate);

// Requires the server's certificate to match a DNS name or an IP address. A DNS name is also sent as SNI.
bool kvd_tls_expect_name(SSL *ssl, const char *name);

// Returns the trust anchor of the peer's verified chain; NULL if there is none.
X509 *kvd_tls_trust_anchor(const SSL *ssl);

// Returns a session that holds an external pre-shared key for TLS_AES_128_GCM_SHA256; NULL on failure.
SSL_SESSION *kvd_tls_psk_session(SSL *ssl, const void *key, size_t count);

// HKDF with SHA-256 (RFC 5869).
bool kvd_tls_hkdf(const void *secret, size_t secret_count, const char *label, void *output, size_t count);

// Seconds since 1970.
int64_t kvd_tls_unix_time(const ASN1_TIME *time);

// The reason code of a packed error.
int kvd_tls_error_reason(unsigned long error);

#endif
