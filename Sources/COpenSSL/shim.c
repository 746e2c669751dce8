#include "copenssl.h"

#include <openssl/core_names.h>
#include <openssl/kdf.h>
#include <pthread.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>

#if OPENSSL_VERSION_MAJOR < 3
#error "kvd requires OpenSSL 3"
#endif

bool kvd_tls_reserve(kvd_tls_buffers *buffers, size_t count) {
  size_t needed = buffers->output_count + count;
  if (needed <= buffers->output_capacity) return true;
  size_t capacity = (needed + 511) & ~(size_t)511;
  void *output = realloc(buffers->output, capacity);
  if (!output) return false;
  buffers->output = output;
  buffers->output_capacity = capacity;
  return true;
}

static int bio_write(BIO *bio, const char *bytes, size_t count, size_t *written) {
  kvd_tls_buffers *buffers = BIO_get_data(bio);
  BIO_clear_retry_flags(bio);
  if (!kvd_tls_reserve(buffers, count)) return 0;
  memcpy((char *)buffers->output + buffers->output_count, bytes, count);
  buffers->output_count += count;
  *written = count;
  return 1;
}

static int bio_read(BIO *bio, char *bytes, size_t count, size_t *read) {
  kvd_tls_buffers *buffers = BIO_get_data(bio);
  BIO_clear_retry_flags(bio);
  if (buffers->input_count == 0) {
    BIO_set_retry_read(bio);
    return 0;
  }
  if (count > buffers->input_count) count = buffers->input_count;
  memcpy(bytes, buffers->input, count);
  buffers->input = (const char *)buffers->input + count;
  buffers->input_count -= count;
  *read = count;
  return 1;
}

static long bio_control(BIO *bio, int command, long number, void *pointer) { return command == BIO_CTRL_FLUSH; }

static BIO_METHOD *bio_method;

static void initialize(void) {
  // Other threads may still use OpenSSL while the process exits.
  OPENSSL_init_ssl(OPENSSL_INIT_NO_ATEXIT, NULL);
  bio_method = BIO_meth_new(BIO_get_new_index() | BIO_TYPE_SOURCE_SINK, "kvd");
  if (!bio_method) return;
  BIO_meth_set_write_ex(bio_method, bio_write);
  BIO_meth_set_read_ex(bio_method, bio_read);
  BIO_meth_set_ctrl(bio_method, bio_control);
}

SSL_CTX *kvd_tls_context_new(int minimum_version) {
  static pthread_once_t once = PTHREAD_ONCE_INIT;
  pthread_once(&once, initialize);
  SSL_CTX *context = bio_method ? SSL_CTX_new(TLS_method()) : NULL;
  if (!context) return NULL;
  // Without resumption, every connection is verified against the current authorities.
  SSL_CTX_set_options(context, SSL_OP_NO_TICKET | SSL_OP_NO_RENEGOTIATION | SSL_OP_NO_COMPRESSION |
                                   SSL_OP_CIPHER_SERVER_PREFERENCE | SSL_OP_PRIORITIZE_CHACHA);
  SSL_CTX_set_session_cache_mode(context, SSL_SESS_CACHE_OFF);
  SSL_CTX_set_num_tickets(context, 0);
  SSL_CTX_set_mode(context, SSL_MODE_RELEASE_BUFFERS | SSL_MODE_NO_AUTO_CHAIN);
  // An intermediate authority may be trusted without its root.
  X509_VERIFY_PARAM_set_flags(SSL_CTX_get0_param(context), X509_V_FLAG_PARTIAL_CHAIN);
  if (kvd_tls_restrict(context, minimum_version)) return context;
  SSL_CTX_free(context);
  return NULL;
}

SSL *kvd_tls_new(SSL_CTX *context, kvd_tls_buffers *buffers) {
  SSL *ssl = SSL_new(context);
  BIO *bio = ssl ? BIO_new(bio_method) : NULL;
  if (!bio) {
    SSL_free(ssl);
    return NULL;
  }
  BIO_set_data(bio, buffers);
  BIO_set_init(bio, 1);
  SSL_set_bio(ssl, bio, bio);
  return ssl;
}

bool kvd_tls_has_explicit_curve(const SSL_CTX *context) {
  const EVP_PKEY *key = X509_get0_pubkey(SSL_CTX_get0_certificate(context));
  int is_explicit = 0;
  return key && EVP_PKEY_is_a(key, "EC") &&
         EVP_PKEY_get_int_param(key, OSSL_PKEY_PARAM_EC_DECODED_FROM_EXPLICIT_PARAMS, &is_explicit) && is_explicit;
}

bool kvd_tls_try_handshake(SSL_CTX *context) {
  SSL *ends[2] = {SSL_new(context), SSL_new(context)};
  BIO *bios[2];
  bool is_done = false;
  if (ends[0] && ends[1] && BIO_new_bio_pair(&bios[0], 0, &bios[1], 0)) {
    for (int index = 0; index < 2; index++) {
      SSL_set_bio(ends[index], bios[index], bios[index]);
      SSL_set_verify(ends[index], SSL_VERIFY_NONE, NULL);
    }
    SSL_set_connect_state(ends[0]);
    SSL_set_accept_state(ends[1]);
    // A step moves up to 17 KiB, and clients accept chains of 100 KiB.
    for (int step = 0; step < 32 && !is_done; step++) {
      SSL *ssl = ends[step % 2];
      if (SSL_get_error(ssl, SSL_do_handshake(ssl)) == SSL_ERROR_SSL) break;
      is_done = SSL_is_init_finished(ends[0]) && SSL_is_init_finished(ends[1]);
    }
  }
  SSL_free(ends[0]);
  SSL_free(ends[1]);
  return is_done;
}

bool kvd_tls_add_to_chain(SSL_CTX *context, X509 *certificate) {
  return SSL_CTX_add1_chain_cert(context, certificate) == 1;
}

bool kvd_tls_expect_name(SSL *ssl, const char *name) {
  X509_VERIFY_PARAM *parameters = SSL_get0_param(ssl);
  if (X509_VERIFY_PARAM_set1_ip_asc(parameters, name) == 1) return true;
  ERR_clear_error();
  X509_VERIFY_PARAM_set_hostflags(parameters, X509_CHECK_FLAG_NO_PARTIAL_WILDCARDS);
  // An empty name would disable the check.
  return name[0] && X509_VERIFY_PARAM_set1_host(parameters, name, 0) == 1 && SSL_set_tlsext_host_name(ssl, name) == 1;
}

X509 *kvd_tls_trust_anchor(const SSL *ssl) {
  STACK_OF(X509) *chain = SSL_get0_verified_chain(ssl);
  return chain && sk_X509_num(chain) > 0 ? sk_X509_value(chain, sk_X509_num(chain) - 1) : NULL;
}

SSL_SESSION *kvd_tls_psk_session(SSL *ssl, const void *key, size_t count) {
  const SSL_CIPHER *cipher = SSL_CIPHER_find(ssl, (const unsigned char *)"\x13\x01");
  SSL_SESSION *session = cipher ? SSL_SESSION_new() : NULL;
  if (session && SSL_SESSION_set1_master_key(session, key, count) && SSL_SESSION_set_cipher(session, cipher) &&
      SSL_SESSION_set_protocol_version(session, TLS1_3_VERSION)) {
    return session;
  }
  SSL_SESSION_free(session);
  return NULL;
}

bool kvd_tls_hkdf(const void *secret, size_t secret_count, const char *label, void *output, size_t count) {
  EVP_PKEY_CTX *context = EVP_PKEY_CTX_new_id(EVP_PKEY_HKDF, NULL);
  bool is_done = context && EVP_PKEY_derive_init(context) > 0 && EVP_PKEY_CTX_set_hkdf_md(context, EVP_sha256()) > 0 &&
                 EVP_PKEY_CTX_set1_hkdf_key(context, secret, (int)secret_count) > 0 &&
                 EVP_PKEY_CTX_add1_hkdf_info(context, (const unsigned char *)label, (int)strlen(label)) > 0 &&
                 EVP_PKEY_derive(context, output, &count) > 0;
  EVP_PKEY_CTX_free(context);
  return is_done;
}

int64_t kvd_tls_unix_time(const ASN1_TIME *time) {
  struct tm parts;
  return ASN1_TIME_to_tm(time, &parts) == 1 ? timegm(&parts) : 0;
}

int kvd_tls_error_reason(unsigned long error) { return ERR_GET_REASON(error); }
