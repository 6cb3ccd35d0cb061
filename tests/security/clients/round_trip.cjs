// Writes and reads one record for each login. See ../test_clients.py.
const { readFileSync } = require("node:fs");
const { Kafka, Partitioners, logLevel } = require("kafkajs");

function security({ mechanism, authority, certificate, key, user, password, token }) {
  const ca = [readFileSync(authority)];
  if (!mechanism) {
    return { ssl: { ca, cert: readFileSync(certificate), key: readFileSync(key) } };
  }
  const oauthBearerProvider = async () => ({ value: token });
  return { ssl: { ca }, sasl: { mechanism: mechanism.toLowerCase(), username: user, password, oauthBearerProvider } };
}

async function roundTrip(login) {
  const { address, topic, name } = login;
  const timeouts = { connectionTimeout: 30_000, authenticationTimeout: 30_000 };
  const kafka = new Kafka({ brokers: [address], logLevel: logLevel.NOTHING, ...timeouts, ...security(login) });
  const producer = kafka.producer({ createPartitioner: Partitioners.DefaultPartitioner });
  await producer.connect();
  const [{ baseOffset }] = await producer.send({ topic, messages: [{ partition: 0, value: name }] });
  await producer.disconnect();

  const consumer = kafka.consumer({ groupId: `${topic}-${name}`, maxWaitTimeInMs: 10 });
  await consumer.connect();
  await consumer.subscribe({ topic, fromBeginning: true });
  const value = await new Promise((resolve, reject) => {
    const eachMessage = async ({ message }) => message.offset === baseOffset && resolve(message.value.toString());
    consumer.run({ eachMessage }).catch(reject);
  });
  await consumer.disconnect();
  return value;
}

async function main() {
  for (const login of JSON.parse(readFileSync(0))) {
    console.log(await roundTrip(login));
  }
}

main();
