// A client on one of three embedded TLS libraries, selected with -DUSE_MBEDTLS, -DUSE_WOLFSSL or -DUSE_BEARSSL.
//
// Usage: tls_client SOCKET_DESCRIPTOR SERVER_NAME CA_DER_FILE [small-records]
// Sends the CONNECT packet on standard input, and prints the CONNACK in hexadecimal, or the library's error.

#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/random.h>
#include <unistd.h>

static int descriptor, wants_small_records;
static unsigned char ca[4096], request[512], response[4];
static size_t ca_length, request_length;

#ifndef USE_WOLFSSL
static int receive_bytes(void *context, unsigned char *bytes, size_t length) {
    int count = read(descriptor, bytes, length);
    return count > 0 ? count : -1;
}

static int send_bytes(void *context, const unsigned char *bytes, size_t length) {
    return write(descriptor, bytes, length);
}
#endif

#if defined(USE_MBEDTLS)
#include <mbedtls/ssl.h>

static int random_bytes(void *context, unsigned char *bytes, size_t length) {
    return getrandom(bytes, length, 0) < 0;
}

static int exchange(const char *name) {
    mbedtls_x509_crt trusted;
    mbedtls_x509_crt_init(&trusted);
    mbedtls_x509_crt_parse_der(&trusted, ca, ca_length);

    mbedtls_ssl_config config;
    mbedtls_ssl_config_init(&config);
    mbedtls_ssl_config_defaults(&config, MBEDTLS_SSL_IS_CLIENT, MBEDTLS_SSL_TRANSPORT_STREAM, 0);
    mbedtls_ssl_conf_rng(&config, random_bytes, NULL);
    mbedtls_ssl_conf_ca_chain(&config, &trusted, NULL);
    if (wants_small_records) mbedtls_ssl_conf_max_frag_len(&config, MBEDTLS_SSL_MAX_FRAG_LEN_1024);

    mbedtls_ssl_context tls;
    mbedtls_ssl_init(&tls);
    mbedtls_ssl_setup(&tls, &config);
    mbedtls_ssl_set_hostname(&tls, name);
    mbedtls_ssl_set_bio(&tls, NULL, send_bytes, receive_bytes, NULL);
    int result = mbedtls_ssl_write(&tls, request, request_length);
    if (result > 0) result = mbedtls_ssl_read(&tls, response, sizeof response);
    return result < 0 ? result : 0;
}

#elif defined(USE_WOLFSSL)
#include <wolfssl/options.h>
#include <wolfssl/ssl.h>

static int exchange(const char *name) {
    wolfSSL_Init();
    WOLFSSL_CTX *context = wolfSSL_CTX_new(wolfTLS_client_method());
    wolfSSL_CTX_load_verify_buffer(context, ca, ca_length, WOLFSSL_FILETYPE_ASN1);
    wolfSSL_CTX_set_verify(context, WOLFSSL_VERIFY_PEER, NULL);

    WOLFSSL *tls = wolfSSL_new(context);
    wolfSSL_check_domain_name(tls, name);
    wolfSSL_set_fd(tls, descriptor);
    int result = wolfSSL_connect(tls);
    if (result > 0) result = wolfSSL_write(tls, request, request_length);
    if (result > 0) result = wolfSSL_read(tls, response, sizeof response);
    return result > 0 ? 0 : wolfSSL_get_error(tls, result);
}

#elif defined(USE_BEARSSL)
#include <bearssl.h>

static void append_to_name(void *context, const void *bytes, size_t length) {
    br_x500_name *name = context;
    memcpy(name->data + name->len, bytes, length);
    name->len += length;
}

static int exchange(const char *name) {
    static unsigned char subject[sizeof ca], buffer[BR_SSL_BUFSIZE_BIDI];
    br_x509_trust_anchor anchor = {.dn = {subject, 0}, .flags = BR_X509_TA_CA};
    br_x509_decoder_context decoder;
    br_x509_decoder_init(&decoder, append_to_name, &anchor.dn);
    br_x509_decoder_push(&decoder, ca, ca_length);
    anchor.pkey = *br_x509_decoder_get_pkey(&decoder);

    br_ssl_client_context tls;
    br_x509_minimal_context verifier;
    br_ssl_client_init_full(&tls, &verifier, &anchor, 1);
    br_ssl_engine_set_buffer(&tls.eng, buffer, wants_small_records ? 1500 : sizeof buffer, 1);
    br_ssl_client_reset(&tls, name, 0);

    br_sslio_context stream;
    br_sslio_init(&stream, &tls.eng, receive_bytes, NULL, send_bytes, NULL);
    br_sslio_write_all(&stream, request, request_length);
    br_sslio_flush(&stream);
    br_sslio_read_all(&stream, response, sizeof response);
    return br_ssl_engine_last_error(&tls.eng);
}
#endif

int main(int count, char **arguments) {
    FILE *ca_file = count > 3 ? fopen(arguments[3], "rb") : NULL;
    if (!ca_file) return 2;
    descriptor = atoi(arguments[1]);
    wants_small_records = count > 4;
    ca_length = fread(ca, 1, sizeof ca, ca_file);
    request_length = fread(request, 1, sizeof request, stdin);
    int error = exchange(arguments[2]);
    if (error) {
        printf("error %d", error);
    } else {
        printf("%02x%02x%02x%02x", response[0], response[1], response[2], response[3]);
    }
}
