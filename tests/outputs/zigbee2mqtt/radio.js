// Runs the npm package zigbee2mqtt with a simulated radio and two plugs, `plug` and `fan`, which report every 2 s.
// A plug is dead while the file DIRECTORY/NAME.dead exists, and NAME.pressed switches it off by hand. NAME.commands
// lists the commands that switch the plug or set its power-on behaviour. Ends after five minutes.
//
//   MQTT_PASSWORD=… node radio.js DIRECTORY 127.0.0.1:PORT USERNAME
const fs = require("fs");
const { EventEmitter } = require("events");

const [directory, address, user] = process.argv.slice(2);
const password = process.env.MQTT_PASSWORD;
const plugs = ["plug", "fan"].map((name, at) => ({ name, address: at + 1, ieee: `0x00124b000000000${at + 2}`, on: 0 }));
const COORDINATOR = "0x0000000000000001";
const START_UP_ON_OFF = 0x4003;
const isDead = (plug) => fs.existsSync(`${directory}/${plug.name}.dead`);

const row = (type, ieeeAddr, nwkAddr, more) => JSON.stringify({
  id: nwkAddr + 1, type, ieeeAddr, nwkAddr, interviewState: "SUCCESSFUL", meta: {}, ...more,
  endpoints: { 1: { profId: 260, epId: 1, inClusterList: [0, 6], outClusterList: [], clusters: {} } },
});
const model = { modelId: "ZBMINI-L", manufName: "SONOFF", powerSource: "Mains (single phase)" };
fs.writeFileSync(`${directory}/database.db`,
  [row("Coordinator", COORDINATOR, 0), ...plugs.map((it) => row("Router", it.ieee, it.address, model))].join("\n"));
fs.writeFileSync(`${directory}/configuration.yaml`, JSON.stringify({
  version: 5,
  mqtt: { server: `mqtt://${address}`, user, password, base_topic: `z2m/${user}`, include_device_information: true },
  ota: { disable_automatic_update_check: true },
  frontend: { enabled: false },
  availability: { enabled: true },
  advanced: { log_output: ["console"] },
  devices: Object.fromEntries(plugs.map((it) => [it.ieee, { friendly_name: it.name }])),
}));
process.env.ZIGBEE2MQTT_DATA = directory;

const { Zcl } = require("zigbee-herdsman");
const radio = Object.assign(new EventEmitter(), {
  start: async () => "resumed",
  stop: async () => {},
  permitJoin: async () => {},
  supportsBackup: async () => false,
  sendZdo: async () => [0],
  sendZclFrameToAll: async () => {},
  getCoordinatorIEEE: async () => COORDINATOR,
  getCoordinatorVersion: async () => ({ type: "simulated", meta: {} }),
  getNetworkParameters: async () => ({ panID: 6754, extendedPanID: "0xdddddddddddddddd", channel: 11 }),
  async sendZclFrameToEndpoint(ieee, _address, _endpoint, frame) {
    const plug = plugs.find((it) => it.ieee === ieee);
    if (isDead(plug)) throw new Error("no answer");
    const note = (command) => fs.appendFileSync(`${directory}/${plug.name}.commands`, `${command}\n`);
    const { name } = frame.command;
    if (["on", "off"].includes(name)) {
      plug.on = Number(name === "on");
      note(name);
    } else if (name === "write" && frame.payload[0].attrId === START_UP_ON_OFF) {
      note(`power-on ${frame.payload[0].attrData}`);
    }
  },
});
require("zigbee-herdsman/dist/adapter").Adapter.create = async () => radio;

let sequence = 0;
function report(plug) {
  const pressed = `${directory}/${plug.name}.pressed`;
  if (fs.existsSync(pressed)) {
    fs.rmSync(pressed);
    plug.on = 0;
  }
  const data = Buffer.from([0x18, sequence++ % 256, 0x0a, 0, 0, 0x10, plug.on]);
  const header = Zcl.Header.fromBuffer(data);
  radio.emit("zclPayload", { clusterID: 6, address: plug.address, header, data, endpoint: 1, linkquality: 90 });
}

const { Controller } = require("zigbee2mqtt/dist/controller");
const controller = new Controller(() => {}, (code) => process.exit(code));
process.on("SIGTERM", () => controller.stop());
setTimeout(() => controller.stop(), 300_000);
controller.start().then(() => setInterval(() => plugs.filter((it) => !isDead(it)).forEach(report), 2000));
