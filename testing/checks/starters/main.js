// Starts an image with Testcontainers, writes a record, and prints what a group reads. Usage: IMAGE

import { KafkaContainer } from "@testcontainers/kafka";
import { Kafka } from "kafkajs";

const container = await new KafkaContainer(process.argv[2]).start();
const kafka = new Kafka({ brokers: [`${container.getHost()}:${container.getMappedPort(9093)}`] });

const producer = kafka.producer();
await producer.connect();
await producer.send({ topic: "checked", messages: [{ value: "a record" }] });
await producer.disconnect();

const consumer = kafka.consumer({ groupId: "node", maxWaitTimeInMs: 100 });
await consumer.connect();
await consumer.subscribe({ topic: "checked", fromBeginning: true });
const { message } = await new Promise((resolve) => consumer.run({ eachMessage: async (read) => resolve(read) }));
console.log(`read: ${message.value}`);
await consumer.disconnect();
await container.stop();
