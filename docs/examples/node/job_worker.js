// SPDX-License-Identifier: Apache-2.0

// Runs jobs, and streams back each word of a job in upper case: job_worker.js ENDPOINTS QUEUE
'use strict';

const { randomUUID } = require('crypto');
const { setTimeout: sleep } = require('timers/promises');
const { GRPCFailedPreconditionError } = require('etcd3');
const { connect, retry } = require('./client');

const [endpoints, queue] = process.argv.slice(2);
const etcd = connect(endpoints);

// Puts one response chunk. Returns false if the job has ended, for example by cancellation.
async function send(key, chunk) {
  try {
    await retry(() => etcd.put(key).value(JSON.stringify(chunk)).exec());
    return true;
  } catch (error) {
    if (!(error instanceof GRPCFailedPreconditionError)) throw error;
    return false;
  }
}

async function run(message) {
  const job = JSON.parse(message.value);
  // Chunks go to the reply queue under the job's message key, the last part of the delivered key.
  const key = `/q/${job.reply_to}/producer/${message.key.toString().split('/').pop()}`;
  const words = job.data.split(/\s+/).filter(Boolean);
  for (const [seq, word] of words.entries()) {
    await sleep(100); // the work
    if (!(await send(key, { v: 1, seq, data: word.toUpperCase() }))) return;
  }
  await send(key, { v: 1, seq: words.length, final: true }); // also acknowledges the job
}

const watcher = etcd.watch().key(`/q/${queue}/consumer/${randomUUID()}`).watcher();
watcher.on('put', run);
