// Reads values with Confluent's deserializers for JavaScript, and writes them again with its serializers.
// Usage: main.js REGISTRY_URL TOPIC FORMAT VALUE..., each value in base64. Prints a line of JSON for each.

import * as registry from "@confluentinc/schemaregistry";

const [url, topic, format, ...values] = process.argv.slice(2);
const client = new registry.SchemaRegistryClient({ baseURLs: [url] });
const name = { AVRO: "Avro", PROTOBUF: "Protobuf", JSON: "Json" }[format];
const reader = new registry[`${name}Deserializer`](client, registry.SerdeType.VALUE, { validate: true });
const writer = new registry[`${name}Serializer`](client, registry.SerdeType.VALUE, { useLatestVersion: true });
const plain = (key, value) => (key === "$typeName" ? undefined : typeof value === "bigint" ? Number(value) : value);

for (const value of values) {
  const read = await reader.deserialize(topic, Buffer.from(value, "base64"));
  if (read.$typeName) writer.registry.add(reader.fileRegistry.getMessage(read.$typeName));
  const written = await writer.serialize(topic, read);
  console.log(JSON.stringify({ read, written: written.toString("base64") }, plain));
}
