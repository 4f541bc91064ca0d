// SPDX-License-Identifier: Apache-2.0

// Submits a job and prints its response chunks: job_requester.js ENDPOINTS QUEUE TEXT
'use strict';

const { randomUUID } = require('crypto');
const { GRPCAlreadyExistsError } = require('etcd3');
const { connect, retry } = require('./client');

const TTL_MS = 60000;

function fail(message) {
  console.error(message);
  process.exit(1);
}

async function main(endpoints, queue, text) {
  // The timer ends the program if no node is left to report the deadline.
  setTimeout(fail, TTL_MS + 10000, 'the job timed out');
  const etcd = connect(endpoints);
  const replyQueue = `replies-${randomUUID()}`;
  const replies = await etcd.watch().key(`/q/${replyQueue}/consumer/${randomUUID()}`).create();

  let expected = 0;
  replies.on('put', message => { // chunks need no ack
    const chunk = JSON.parse(message.value);
    if (chunk.error) fail(`the job failed: ${chunk.error.code}: ${chunk.error.reason}`);
    if (chunk.seq < expected) return; // a failover has repeated this chunk
    if (chunk.seq > expected) fail(`chunk ${expected} was lost`);
    if (chunk.final) process.exit(0);
    console.log(chunk.data);
    expected++;
  });

  const key = `/q/${queue}/producer/${randomUUID()}`;
  const job = JSON.stringify({ v: 1, ttl_ms: TTL_MS, reply_to: replyQueue, data: text });
  try {
    await retry(() => etcd.put(key).value(job));
  } catch (error) {
    if (!(error instanceof GRPCAlreadyExistsError)) throw error; // an earlier attempt has succeeded
  }
}

main(...process.argv.slice(2));
