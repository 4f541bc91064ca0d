// SPDX-License-Identifier: Apache-2.0
// An ordinary JetStream program with nats.js. test_jetstream.py describes the modes.
import assert from "node:assert/strict";
import { setTimeout as sleep } from "node:timers/promises";
import { jetstream, jetstreamManager } from "@nats-io/jetstream";
import { connect, headers } from "@nats-io/transport-node";

const [mode, url, name] = process.argv.slice(2);
const connection = await connect({ servers: url });
const js = jetstream(connection);

async function basics() {
  const manager = await jetstreamManager(connection);
  await manager.streams.add({ name, subjects: [`${name}.>`], retention: "workqueue" });
  await manager.consumers.add(name, { durable_name: "w", ack_policy: "explicit", filter_subjects: [`${name}.a.*`, `${name}.b`] });
  const consumer = await js.consumers.get(name, "w");
  const trace = headers();
  trace.set("Trace", "7");
  const first = await js.publish(`${name}.a.1`, "one", { msgID: "1", headers: trace });
  const again = await js.publish(`${name}.a.1`, "one", { msgID: "1" });
  assert(again.duplicate && again.seq === first.seq);

  let m = await consumer.next();
  assert.deepEqual([m.string(), m.headers.get("Trace"), m.seq, m.info.stream], ["one", "7", first.seq, name]);
  m.working();
  m.nak(1);
  m = await consumer.next();
  assert(m.redelivered);
  m.term("enough");

  await Promise.all(Array.from({ length: 500 }, (_, i) => js.publish(`${name}.b`, `${i}`)));
  let next = 0;
  for await (m of await consumer.fetch({ max_messages: 100 })) {
    assert.equal(m.string(), `${next++}`);
    assert(await m.ackAck());
  }
  for await (m of await consumer.consume({ max_bytes: 4096 })) {
    assert.equal(m.string(), `${next++}`);
    m.ack();
    if (next === 500) break;
  }
  assert.equal((await consumer.info()).num_ack_pending, 0);
  await manager.consumers.update(name, "w", { max_deliver: 5 });
  await js.publish(`${name}.c`);
  assert.equal((await manager.streams.purge(name)).purged, 1);
  assert((await manager.streams.list().next()).some((s) => s.config.name === name));
  assert(await manager.consumers.delete(name, "w"));
  assert(await manager.streams.delete(name));
  await assert.rejects(manager.streams.info(name), /stream not found/);
  await connection.close();
}

async function produce() {
  for (let number = 0; ; await sleep(5)) {
    const id = `node-${number}`;
    try {
      await js.publish(`${name}.node`, id, { msgID: id });
      console.log(id);
      number++;
    } catch {
      // The next attempt has the same id.
    }
  }
}

async function consume() {
  for await (const m of await (await js.consumers.get(name, "w")).consume()) {
    console.log(m.string());
    m.ack();
  }
}

if (mode !== "basics") process.stdin.on("end", () => process.exit(0)).resume();
await { basics, produce, consume }[mode]();
