// SPDX-License-Identifier: Apache-2.0

// Runs jobs, and streams back each word of a job in upper case: job_worker.js ENDPOINTS QUEUE
'use strict';

const { randomUUID } = require('crypto');
const { setTimeout: sleep } = require('timers/promises');
const { GRPCFailedPreconditionError } = require('etcd3');
const { RETRY_DELAY_MS, connect, retryable } = require('./client');

const [endpoints, queue] = process.argv.slice(2);
const nodes = endpoints.split(',').map(connect);

// A worker gets one job at a time, so any event means that the previous job has ended.
let currentJob = null;

// Puts one response chunk, unless the job has ended. Only the node where the worker watches accepts
// the chunk, and the etcd3 package does not reveal that node. The function therefore tries each in turn.
async function send(job, key, chunk) {
  while (job === currentJob) {
    try {
      return await nodes[0].put(key).value(JSON.stringify(chunk));
    } catch (error) {
      if (!retryable(error) && !(error instanceof GRPCFailedPreconditionError)) throw error;
      nodes.push(nodes.shift());
      await sleep(RETRY_DELAY_MS);
    }
  }
}

async function run(message) {
  const job = JSON.parse(message.value);
  currentJob = job;
  // Chunks go to the reply queue under the job's message key, the last part of the delivered key.
  const key = `/q/${job.reply_to}/producer/${message.key.toString().split('/').pop()}`;
  const words = job.data.split(/\s+/).filter(Boolean);
  for (const [seq, word] of words.entries()) {
    if (job !== currentJob) return;
    await sleep(100); // the work
    await send(job, key, { v: 1, seq, data: word.toUpperCase() });
  }
  await send(job, key, { v: 1, seq: words.length, final: true }); // also acknowledges the job
}

const watcher = connect(endpoints).watch().key(`/q/${queue}/consumer/${randomUUID()}`).watcher();
watcher.on('put', run);
watcher.on('delete', () => (currentJob = null)); // the job was cancelled or has missed its deadline
