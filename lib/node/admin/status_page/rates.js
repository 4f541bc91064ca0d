// SPDX-License-Identifier: Apache-2.0

// Turns the counters in the nodes' responses into rates and into the points of charts.

const HISTORY_MS = 600e3;
const STEP_MS = 2000;
// The most queues and consumers whose counters the page remembers.
const TRACKED_MAX = 2000;

// The history of each node, by id. `samples` includes what the page has seen of earlier incarnations. `silent_ms` is the
// time since which the node has not answered.
const histories = new Map();
// The recent points of the queues and consumers that the page has shown, least recently seen first.
const tracked = new Map();
// The latest counters of each port and link.
const counterSamples = new Map();

// Forgets what the page has seen.
export function forgetRates() {
	histories.clear();
	tracked.clear();
	counterSamples.clear();
}

export const historyOf = member => histories.get(member.node) ?? histories.set(member.node, {samples: []}).get(member.node);

// Records a counter, and returns its increase in a second. The rate is unknown at first, and after the counter has started again.
export function rateOf(key, value, ms) {
	const before = counterSamples.get(key), seconds = (ms - before?.ms) / 1000;
	counterSamples.set(key, {value, ms});
	return value >= before?.value && seconds < 60 ? (value - before.value) / seconds : NaN;
}

// Returns a point of a chart from two samples of counters that are `seconds` apart.
function pointBetween(before, now, seconds) {
	const increase = key => now[key] >= before?.[key] ? now[key] - before[key] : NaN;
	const point = {messages: now.messages, waits: increase("waits"), wait_sum_us: increase("wait_sum_us")};
	for (const key of ["published", "delivered", "acked", "refused", "failed"])
		point[key] = increase(key) / seconds;
	return point;
}

const withWait = point => ({...point, wait_ns: point.wait_sum_us * 1000 / point.waits});

export const lastSampleTime = (history, incarnation) => history.samples.findLast(s => s.incarnation === incarnation)?.at_us ?? 0;

export function addSamples(history, {samples, incarnation, now_us}, received_ms) {
	const last_us = lastSampleTime(history, incarnation);
	// The node's clock is unrelated to the browser's, so a sample is placed by its age.
	const added = samples.filter(s => s.at_us > last_us).map(s => ({...s, incarnation, ms: received_ms - (now_us - s.at_us) / 1000}));
	history.samples = [...history.samples, ...added].slice(-HISTORY_MS / STEP_MS - 1);
	history.silent_ms = undefined;
}

// Returns a node's part of the point at a time, or null if that part is unknown. A silent node adds nothing.
function partAt({samples, silent_ms}, ms) {
	if (ms >= silent_ms)
		return {};
	const i = samples.findIndex(s => s.ms >= ms), before = samples[i - 1], now = samples[i];
	if (!before || before.incarnation !== now.incarnation)
		return null;
	return pointBetween(before, now, (now.at_us - before.at_us) / 1e6);
}

// Adds up the nodes' samples on a common grid of times. A node forgets its samples when it restarts, and a sum without
// that node would look like an outage. A point therefore has values only if the part of every node is known.
export function sumHistories(list) {
	const points = [], now_ms = Date.now();
	for (let ms = Math.ceil((now_ms - HISTORY_MS) / STEP_MS) * STEP_MS; ms <= now_ms; ms += STEP_MS) {
		const parts = list.map(history => partAt(history, ms)), sum = {ms};
		if (!parts.includes(null))
			for (const [key, value] of parts.flatMap(Object.entries))
				sum[key] = (sum[key] ?? 0) + value;
		points.push(withWait(sum));
	}
	// The newest points still await the nodes' next samples.
	const last = points.findLastIndex(p => "messages" in p || p.ms < now_ms - 3 * STEP_MS);
	const first = points.findIndex(p => "messages" in p);
	return first < 0 ? [] : points.slice(first, last + 1);
}

// Records a row's counters, and returns the row's points. A node may repeat a reply, and the counters of
// two nodes or of samples far apart give no useful rate.
function track(key, reply, counters) {
	const t = tracked.get(key) ?? {points: []}, seconds = (reply.at_ns - t.at_ns) / 1e9;
	tracked.delete(key);
	tracked.set(key, t);
	if (tracked.size > TRACKED_MAX)
		tracked.delete(tracked.keys().next().value);
	if (t.node === reply.node && seconds > -60 && seconds < 0.5)
		return t.points;
	const usable = t.node === reply.node && seconds > 0 && seconds < 60;
	t.points = t.points.filter(p => p.ms > Date.now() - HISTORY_MS);
	t.points.push(withWait({ms: Date.now(), ...pointBetween(usable ? t.counters : null, counters, seconds)}));
	Object.assign(t, {node: reply.node, at_ns: reply.at_ns, counters});
	return t.points;
}

// Returns the queues of a reply, each with its `points`.
export const trackQueues = reply => reply.queues.map(q => ({...q, points: track(`q/${q.name}`, reply, {
	messages: q.messages, published: q.enqueued, delivered: q.deliveries, acked: q.acks, refused: q.refused,
	failed: q.jobs_unsuccessful + q.job_faults + q.task_attempts_failed, waits: q.wait_count, wait_sum_us: q.wait_sum_ns / 1000,
})}));

// Returns the consumers of a reply, each with its `points`.
export const trackConsumers = reply => reply.consumers.map(c =>
	({...c, points: track(`c/${c.queue}/${c.uuid}`, reply, {delivered: c.deliveries, acked: c.acks})}));
