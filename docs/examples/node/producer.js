// SPDX-License-Identifier: Apache-2.0

// Enqueues each line of standard input as a message: producer.js ENDPOINTS QUEUE
'use strict';

const { randomUUID } = require('crypto');
const readline = require('readline');
const { connect, retry } = require('./client');

async function main(endpoints, queue) {
  const etcd = connect(endpoints);
  for await (const line of readline.createInterface({ input: process.stdin })) {
    // A retry can enqueue the message twice. With a unique message key, the dedup_s policy prevents that.
    const key = `/q/${queue}/producer/${randomUUID()}`;
    await retry(() => etcd.put(key).value(line));
  }
  etcd.close();
}

main(...process.argv.slice(2));
