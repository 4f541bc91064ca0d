// SPDX-License-Identifier: Apache-2.0

// A job requester and a worker for ../test_jobs.py, with etcd3.
// `run` submits LINE and prints the response chunks. `work` runs COUNT jobs, and responds with each
// word in upper case.
//
//     job.js run|work HOST:PORT QUEUE LINE|COUNT
//
// The program uses the packages of ../node.
'use strict';

const { randomUUID } = require('crypto');
const { Etcd3 } = require('etcd3');

const [act, address, queue, what] = process.argv.slice(2);

async function run() {
  const etcd = new Etcd3({ hosts: `http://${address}` });
  const reply = `reply-${randomUUID()}`;
  const watcher = await etcd.watch().key(`/q/${reply}/consumer/${randomUUID()}`).create();
  const done = new Promise((resolve, reject) => {
    watcher.on('put', event => {
      const answer = JSON.parse(event.value.toString());
      if (answer.error) reject(new Error(`${answer.error.code}: ${answer.error.reason}`));
      if ('data' in answer) console.log(answer.data);
      if (answer.final) resolve();
    });
  });
  const job = { v: 1, ttl_ms: 20000, reply_to: reply, data: what };
  await etcd.put(`/q/${queue}/producer/${randomUUID()}`).value(JSON.stringify(job));
  await done;
  await watcher.cancel();
  etcd.close();
}

async function work() {
  const etcd = new Etcd3({ hosts: `http://${address}` });
  const watcher = await etcd.watch().key(`/q/${queue}/consumer/${randomUUID()}`).create();
  let left = Number(what);
  await new Promise(resolve => {
    // This worker ignores 'delete' events, which withdraw a job.
    watcher.on('put', async event => {
      const job = JSON.parse(event.value.toString());
      const answerKey = `/q/${job.reply_to}/producer/${event.key.toString().split('/').pop()}`;
      for (const word of job.data.split(/\s+/)) {
        await etcd.put(answerKey).value(JSON.stringify({ v: 1, data: word.toUpperCase() }));
      }
      await etcd.put(answerKey).value(JSON.stringify({ v: 1, final: true }));
      if (--left === 0) resolve();
    });
  });
  await watcher.cancel();
  etcd.close();
}

({ run, work })[act]();
