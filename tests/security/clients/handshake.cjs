// Connects to localhost with a client certificate: node handshake.cjs CA.pem CLIENT.pem PORT
const fs = require("node:fs");
const tls = require("node:tls");

const [ca, own] = process.argv.slice(2, 4).map((file) => fs.readFileSync(file));
// In TLS 1.2, the handshake also reports a refused client certificate.
const options = { host: "127.0.0.1", servername: "localhost", ca, key: own, cert: own, maxVersion: "TLSv1.2" };
const socket = tls.connect(Number(process.argv[4]), options, () => socket.destroy());
