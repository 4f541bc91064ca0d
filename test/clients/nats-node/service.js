// SPDX-License-Identifier: Apache-2.0

// A service with the services module of nats.js, and its client. test_nats_applications.py describes the modes.
import assert from "node:assert/strict";
import { Svcm } from "@nats-io/services";
import { connect, headers } from "@nats-io/transport-node";

const [mode, servers, name] = process.argv.slice(2);
const nc = await connect({ servers });
const timeout = 60000;

if (mode === "serve") {
  const group = (await new Svcm(nc).add({ name, version: "1.0.0" })).addGroup(name);
  group.addEndpoint("upper", (_, m) => m.respond(m.string().toUpperCase(), { headers: m.headers }));
  group.addEndpoint("fail", (_, m) => m.respondError(418, "no coffee"));
} else {
  const trace = headers();
  trace.set("Trace", "7");
  for (let i = 0; i < 20; i++) {
    const reply = await nc.request(`${name}.upper`, "a".repeat(i * 50000), { headers: trace, timeout });
    assert(reply.string() === "A".repeat(i * 50000) && reply.headers.get("Trace") === "7");
  }
  assert.equal((await nc.request(`${name}.fail`, "", { timeout })).headers.get("Nats-Service-Error-Code"), "418");
  await assert.rejects(nc.request(`${name}.absent`, "", { timeout }), /no responders/);

  // Every instance answers a discovery request, so the request has several replies.
  const ids = new Set();
  for await (const info of await new Svcm(nc).client({ strategy: "count", maxMessages: 2, maxWait: timeout }).info(name)) {
    assert.equal(info.endpoints.length, 2);
    ids.add(info.id);
  }
  assert.equal(ids.size, 2);
  await nc.drain();
}
