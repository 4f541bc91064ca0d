// SPDX-License-Identifier: Apache-2.0

// The Node worker of test_application.py. NODE_PATH leads to the example, and RP_URLS names the nodes.
'use strict';

const { setTimeout: sleep } = require('node:timers/promises');
const run = require('node:util').promisify(require('node:child_process').execFile);
const { work } = require('task_worker');

work(process.env.RP_URLS, 'orders', 4, async ({ id, data }) => {
  if (data === 'crash') process.kill(process.pid, 'SIGKILL');
  await sleep(2000);
  await run('psql', ['-Xc', `insert into runs values ('${id}', 'node')`]);
  return data;
});
