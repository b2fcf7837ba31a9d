// Runs in a page that has loaded MQTT.js: messages of each QoS there and back, then a wrong password.

const [url, options] = arguments;

async function exchange() {
  const client = await mqtt.connectAsync(url, options, false);
  await client.subscribeAsync('page/#', { qos: 2 });
  const received = [];
  // One size for each way in which a frame of WebSocket says its length.
  for (const [qos, size] of [10, 1000, 200000].entries()) {
    const text = 'я'.repeat(size / 2);
    const arrival = new Promise((resolve) => client.once('message', (_topic, _payload, packet) => resolve(packet)));
    await client.publishAsync(`page/${qos}`, text, { qos });
    const packet = await arrival;
    received.push([packet.topic, packet.qos, packet.payload.toString() === text]);
  }
  await client.endAsync();
  const wrong = { ...options, password: `${options.password}?` };
  const refusal = await mqtt.connectAsync(url, wrong, false).catch((error) => error);
  return { received, refusal: refusal.code };
}

return exchange();
