// SPDX-License-Identifier: Apache-2.0

// Prints and acknowledges each message of a queue: worker.js ENDPOINTS QUEUE
'use strict';

const { randomUUID } = require('crypto');
const { GRPCFailedPreconditionError } = require('etcd3');
const { connect, retry } = require('./client');

async function main(endpoints, queue) {
  const etcd = connect(endpoints);
  const key = `/q/${queue}/consumer/${randomUUID()}`;
  await retry(() => etcd.put(key).value(';prefetch=1')); // take one message at a time

  // When the node drains or fails, the etcd3 package resumes this watch at another endpoint.
  etcd.watch().key(key).watcher().on('put', async message => {
    console.log(message.value.toString()); // the work, which must be idempotent
    try {
      await retry(() => etcd.delete().key(message.key)); // acknowledge only after the work is done
    } catch (error) {
      if (!(error instanceof GRPCFailedPreconditionError)) throw error; // another consumer has the message now
    }
  });
}

main(...process.argv.slice(2));
