// SPDX-License-Identifier: Apache-2.0

// What the views show about the queues that are out of service.

import {withCommands} from "/ui/findings.js";
import {queueLink} from "/ui/queue_parts.js";
import {card, count, el, note, pill, plural, table} from "/ui/widgets.js";

// The states of a QueueName. `checks` are the kinds of findings that have the further remedies.
const OUTAGES = {
	unreachable: {
		meaning: "The queue's messages and jobs were only in that node's memory, and are lost if the node has crashed.",
		remedy: "Start or reconnect the node. The queue starts again on another node when a client uses it, without those messages.",
		checks: ["peer_unreachable"],
	},
	offline: {
		meaning: "The queue is durable, and waits for a copy that may take over.",
		remedy: "Start the missing nodes. `ringpostctl copies` shows what the queue waits for.",
		checks: ["peer_unreachable", "no_leader", "disk_failed", "queue_offline"],
	},
	"too few copies": {
		meaning: "The queue is durable, and has stopped until it has enough copies. Its messages are safe.",
		remedy: "Start the missing nodes. `ringpostctl copies` shows what the queue waits for.",
		checks: ["peer_unreachable", "no_leader", "disk_failed", "disk_full", "few_copies"],
	},
};

export const isOutage = state => Object.hasOwn(OUTAGES, state);
export const outageMeaning = state => OUTAGES[state].meaning;

// Selects the groups of findings that bear on a queue in this state.
export const outageFindings = (groups, state) => groups.filter(g => OUTAGES[state].checks.includes(g.check));

// Explains the state of one queue. `node` is the label of its last dispatcher.
export const outageCard = ({name, state}, node, ...more) => card("Out of service", pill(state, "red"),
	el("p.note.error", `Queue "${name}" is out of service. Its last dispatcher is node ${node}. `, OUTAGES[state].meaning),
	el("p.note.error", el("b", "Remedy: "), withCommands(OUTAGES[state].remedy)), more.filter(Boolean).map(text => note(text)));

// Shows the reply of Cluster.lostQueues().
export const lostCard = (cluster, {queues, matched}, extras) =>
	card(`Out of service: ${queues.length < matched ? `${count(queues.length)} of ` : ""}${plural(matched, "queue")}`, extras, table([
		["Queue", "text", q => queueLink(q.name)],
		["State", "state", q => pill(q.state, "red")],
		["Node", "text.node", q => cluster.label(q.dispatcher)],
		["Meaning", "wrap.muted.minor", q => outageMeaning(q.state)],
	], queues, "No such queue is out of service."));
