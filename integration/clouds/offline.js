// Azurite loads its telemetry libraries even when telemetry is off. With this file loaded first, it can only accept connections.
require("node:net").Socket.prototype.connect = () => {
  throw new Error("the emulator may not open connections");
};
