// MQTT.js sleeps and gets what it has missed, by the filter and with the QoS of the plan (JSON, made by
// persistence.rs), which it reads from standard input.
"use strict";

const assert = require("node:assert/strict");
const fs = require("node:fs");
const mqtt = require("mqtt");

const PATIENCE_MS = 60_000;
const plan = JSON.parse(fs.readFileSync(0, "utf8"));

/**
 * Connects with a persistent session.
 * @param {string} clientId
 * @param {number} count how many messages are expected
 * @returns {Promise<{client: mqtt.MqttClient, sessionPresent: boolean, texts: Promise<string[]>}>}
 */
function connect(clientId, count) {
  const client = mqtt.connect(`mqtts://localhost:${plan.port}`, {
    protocolVersion: plan.protocol_level,
    clientId,
    clean: false,
    properties: { sessionExpiryInterval: 3600 },
    username: plan.id,
    password: plan.password,
    ca: fs.readFileSync(plan.ca),
    reconnectPeriod: 0,
  });
  /** @type {string[]} */
  const received = [];
  // The backlog may come right behind the CONNACK, so the listener is there before.
  const texts = new Promise((resolve) => {
    client.on("message", (_topic, payload) => received.push(payload.toString()) === count && resolve(received));
  });
  return new Promise((resolve, reject) => {
    client.once("connect", ({ sessionPresent }) => resolve({ client, sessionPresent, texts }));
    client.once("error", reject);
  });
}

async function main() {
  const first = await connect("sleeper", 0);
  assert.equal(first.sessionPresent, false);
  await first.client.subscribeAsync(plan.filter, { qos: plan.qos });
  await first.client.endAsync();

  const writer = await connect("writer", 0);
  const missed = Array.from({ length: 20 }, (_, number) => String(number));
  await Promise.all(missed.map((text) => writer.client.publishAsync("plant/1", text, { qos: plan.qos })));
  const second = await connect("sleeper", missed.length + 1);
  assert.equal(second.sessionPresent, true);
  await writer.client.publishAsync("plant/1", "live", { qos: plan.qos });
  assert.deepEqual(await second.texts, [...missed, "live"]);
  await Promise.all([second.client.endAsync(), writer.client.endAsync()]);
}

const overdue = setTimeout(() => assert.fail("MQTT.js has waited in vain"), PATIENCE_MS);
main().then(() => clearTimeout(overdue));
