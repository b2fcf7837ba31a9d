// An ESP32 device that sends readings, reports its state, and handles its config and commands.
// Needs the PubSubClient3 or PubSubClient library. cJSON is part of the ESP32 core.

#include <PubSubClient.h>
#include <WiFi.h>
#include <WiFiClientSecure.h>
#include <cJSON.h>

#include <string>

const char *WIFI_NAME = "network name";
const char *WIFI_PASSWORD = "network password";
const char *HOST = "mqtt.example.com";
const uint16_t PORT = 8883;
const char *DEVICE_ID = "pump-1";
const char *DEVICE_PASSWORD = "device password";
const char *CA_PEM = R"(
Paste pki/ca.pem here.
)";

const char *CONFIG_TOPIC = "$me/device/config";
const time_t EARLIEST_VALID_TIME = 1700000000;

WiFiClientSecure tls;
PubSubClient mqtt(tls);

unsigned long intervalSeconds = 5;
bool running = false;
unsigned long lastReadingMs = 0;
unsigned long lastAttemptMs = 0;
unsigned long retryDelayMs = 0;

void reportState() {
  char state[64];
  snprintf(state, sizeof state, "{\"interval\":%lu,\"running\":%s}", intervalSeconds, running ? "true" : "false");
  mqtt.publish("$me/device/state", state);
}

void applyConfig(const std::string &payload) {
  cJSON *config = cJSON_Parse(payload.c_str());
  cJSON *interval = cJSON_GetObjectItem(config, "interval");
  if (cJSON_IsNumber(interval) && interval->valueint >= 1 && interval->valueint <= 3600) {
    intervalSeconds = interval->valueint;
  }
  cJSON_Delete(config);
}

// A command can arrive twice, so it must be safe to repeat.
void runCommand(const std::string &topic, const std::string &action) {
  bool known = action == "start" || action == "stop";
  if (known) running = action == "start";
  // If the sender expects a reply, the topic ends with the command's ID.
  if (topic != "$me/device/commands") {
    std::string replyTopic = "$me/device/events/replies" + topic.substr(topic.rfind('/')) + (known ? "" : "/failed");
    mqtt.publish(replyTopic.c_str(), known ? "done" : "unknown command");
  }
}

void onMessage(char *receivedTopic, uint8_t *bytes, unsigned int length) {
  // Copy both, because publishing overwrites the library's buffer.
  std::string topic(receivedTopic), payload(bytes, bytes + length);
  if (topic == CONFIG_TOPIC) {
    applyConfig(payload);
  } else {
    runCommand(topic, payload);
  }
  reportState();
}

void reconnect() {
  // The certificate check needs the time from NTP.
  if (WiFi.status() != WL_CONNECTED || time(nullptr) < EARLIEST_VALID_TIME) return;
  if (millis() - lastAttemptMs < retryDelayMs) return;
  if (mqtt.connect(DEVICE_ID, DEVICE_ID, DEVICE_PASSWORD)) {
    retryDelayMs = 1000;
    // Subscribing delivers the current config and all queued commands.
    mqtt.subscribe(CONFIG_TOPIC, 1);
    mqtt.subscribe("$me/device/commands/#", 1);
    reportState();
  } else {
    Serial.printf("cannot connect: state %d\n", mqtt.state());
    // Back off with jitter, so that a fleet does not retry all at once.
    retryDelayMs = (retryDelayMs < 30000 ? 2 * retryDelayMs : 60000) + random(1000);
  }
  lastAttemptMs = millis();
}

void setup() {
  Serial.begin(115200);
  WiFi.begin(WIFI_NAME, WIFI_PASSWORD);
  configTime(0, 0, "pool.ntp.org");
  tls.setCACert(CA_PEM);
  mqtt.setServer(HOST, PORT);
  mqtt.setCallback(onMessage);
  mqtt.setKeepAlive(60);
  mqtt.setBufferSize(2048);  // The library silently drops longer messages.
}

void loop() {
  delay(10);
  if (!mqtt.connected()) {
    reconnect();
    return;
  }
  mqtt.loop();
  if (millis() - lastReadingMs >= intervalSeconds * 1000) {
    lastReadingMs = millis();
    mqtt.publish("$me/device/events", "{\"temperature\":21.5}");  // Read your sensor here.
  }
}
