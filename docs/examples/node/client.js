// SPDX-License-Identifier: Apache-2.0

// Adds retries to the etcd3 package, for the example programs. The package itself fails over
// between endpoints, and resumes a watch from the last revision it received.
'use strict';

const { setTimeout: sleep } = require('timers/promises');
const { ConstantBackoff, isBrokenCircuitError } = require('cockatiel');
const { Etcd3, GRPCResourceExhastedError, isRecoverableError } = require('etcd3');

const TIMEOUT_MS = 5000;
const RETRY_DELAY_MS = 100;

// Returns a client for a comma-separated list of host:port.
function connect(endpoints) {
  return new Etcd3({
    hosts: endpoints.split(','),
    defaultCallOptions: call => (call.isStream ? {} : { deadline: Date.now() + TIMEOUT_MS }),
    // Keepalive pings detect a host that has vanished without closing the connection.
    grpcOptions: { 'grpc.keepalive_time_ms': 10000 },
    // The default backoff grows to 30 s, but a consumer must resume within queues.resume_ms.
    faultHandling: { watchBackoff: new ConstantBackoff(RETRY_DELAY_MS) },
  });
}

// Reports whether the error means that a node has failed or that a queue is full.
function retryable(error) {
  return isRecoverableError(error) || isBrokenCircuitError(error) || error instanceof GRPCResourceExhastedError;
}

// Repeats a call until it succeeds, or fails for a reason that a retry cannot fix.
async function retry(call) {
  for (;;) {
    try {
      return await call();
    } catch (error) {
      if (!retryable(error)) throw error;
      await sleep(RETRY_DELAY_MS);
    }
  }
}

module.exports = { connect, retry };
