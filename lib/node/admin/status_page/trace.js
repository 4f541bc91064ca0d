// SPDX-License-Identifier: Apache-2.0

// The timeline of one message.

import {call} from "/ui/api.js";
import {queueLink} from "/ui/queue_parts.js";
import {DASH, bar, bytes, card, count, duration, el, link, note, pill, table, tiles, url} from "/ui/widgets.js";

const TRACE_WAIT_S = 60;

function timeline(cluster, t) {
	const end_ns = Math.max(t.age_ns, t.steps.at(-1)?.at_ns ?? 0, 1);
	const steps = t.steps.map((s, i) => ({...s, until_ns: t.steps[i + 1]?.at_ns ?? end_ns, last: i === t.steps.length - 1}));
	return [
		tiles([
			["State", t.ended ? "finished" : "in the queue", t.waits_for ? `waiting: ${t.waits_for}` : t.steps.at(-1)?.step],
			[t.ended ? "Total time" : "Age", duration(t.age_ns), "since the put"],
			["Deliveries", count(Math.max(0, ...t.steps.map(s => s.attempt))), t.omitted ? `${t.omitted} steps are omitted` : t.ended ? "in total" : "so far"],
			["Size", bytes(t.size), "of the value"],
		]),
		card(`Message ${t.id}, key ${t.key}`, el("span.muted", "Times are on the dispatcher's clock"), table([
			["After", "number", s => duration(s.at_ns)],
			["Step", "", s => pill(s.step)],
			["Timeline", "wide", s => bar(s.at_ns / end_ns, Math.max(s.until_ns / end_ns, 1e-9), s.step === "delivered" ? "blue" : s.last && t.ended ? "green" : "amber")],
			["Lasted", "number", s => s.last && t.ended ? DASH : duration(Math.max(0, s.until_ns - s.at_ns))],
			["Node", "text.node", s => s.node === "0" ? DASH : cluster.label(s.node)],
			["Consumer", "mono", s => s.consumer],
			["Cause", "text", s => s.why],
		], steps, "No step has been recorded.")),
	];
}

export const traceView = {
	parent: "queues",
	async load({cluster}, {queue: name = "", id}, visit) {
		if (visit.trace?.ended)
			return visit.trace;
		visit.node ??= (await cluster.locate(name)).node;
		if (!visit.node)
			return {redirect: url("queue", {name})};
		id ??= visit.trace?.id;
		if (!id && !(Date.now() < visit.until_ms)) {
			visit.above = (await call("Trace", {queue: name, next: 1, for_ns: String(TRACE_WAIT_S * 1e9)}, visit.node)).above;
			visit.until_ms = Date.now() + TRACE_WAIT_S * 1000;
		}
		visit.trace = (await call("Trace", id ? {queue: name, id} : {queue: name, above: String(visit.above)}, visit.node)).traces[0];
		return visit.trace;
	},
	draw: ({cluster}, t, settings) => [
		el("h1", link(url("queues"), "Queues"), " / ", queueLink(settings.queue), " / Trace"),
		t ? timeline(cluster, t) : card("Waiting for the next message", null, note("The timeline appears when a message arrives in the queue.")),
	],
};
