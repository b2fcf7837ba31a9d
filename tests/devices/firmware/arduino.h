// Imitates the parts of Arduino and PubSubClient that docs/examples/esp32/esp32.ino uses, on top of libmosquitto.

#include <cjson/cJSON.h>
#include <mosquitto.h>
#include <unistd.h>

#include <chrono>
#include <cstdio>
#include <cstring>
#include <fstream>
#include <string>

constexpr int WL_CONNECTED = 3;

struct {
    void begin(int) {}
    template <typename... Values> void printf(const char *format, Values... values) {
        fprintf(stderr, format, values...);
    }
} Serial;

struct {
    void begin(const char *, const char *) {}
    int status() { return WL_CONNECTED; }
} WiFi;

unsigned long millis() { return std::chrono::steady_clock::now().time_since_epoch() / std::chrono::milliseconds(1); }
void delay(unsigned long milliseconds) { usleep(milliseconds * 1000); }
long random(long bound) { return random() % bound; }
void configTime(long, int, const char *) {}

struct WiFiClientSecure {
    void setCACert(const char *pem) { std::ofstream("sketch-ca.pem") << pem; }
};

class PubSubClient {
    using Callback = void (*)(char *, uint8_t *, unsigned int);
    mosquitto *client = nullptr;
    Callback callback = nullptr;
    const char *host = nullptr;
    int port = 0, keep_alive_s = 15, error = MOSQ_ERR_NO_CONN;

  public:
    explicit PubSubClient(WiFiClientSecure &) { mosquitto_lib_init(); }
    void setServer(const char *name, uint16_t number) {
        host = name;
        port = number;
    }
    void setCallback(Callback function) { callback = function; }
    void setKeepAlive(uint16_t seconds) { keep_alive_s = seconds; }
    void setBufferSize(uint16_t) {}
    int state() { return error; }
    bool connected() { return !error; }
    void loop() { error = mosquitto_loop(client, 10, 1); }
    void subscribe(const char *filter, uint8_t qos) { mosquitto_subscribe(client, nullptr, filter, qos); }
    void publish(const char *topic, const char *text) {
        mosquitto_publish(client, nullptr, topic, strlen(text), text, 0, false);
    }

    bool connect(const char *id, const char *username, const char *password) {
        mosquitto_destroy(client);
        client = mosquitto_new(id, true, this);
        mosquitto_tls_set(client, "sketch-ca.pem", nullptr, nullptr, nullptr, nullptr);
        mosquitto_username_pw_set(client, username, password);
        mosquitto_message_callback_set(client, [](mosquitto *, void *self, const mosquitto_message *message) {
            auto payload = static_cast<uint8_t *>(message->payload);
            static_cast<PubSubClient *>(self)->callback(message->topic, payload, message->payloadlen);
        });
        error = mosquitto_connect(client, host, port, keep_alive_s);
        return connected();
    }
};

void setup();
void loop();

int main() {
    setup();
    while (true) loop();
}
