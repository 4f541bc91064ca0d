// SPDX-License-Identifier: Apache-2.0

// The durable queues, and the state of their copies.

import {queueLink} from "/ui/queue_parts.js";
import {button, bytes, card, count, el, note, pill, stateColour, table, url} from "/ui/widgets.js";

const ROWS_SHOWN = 100;

export const replicasView = {
	tab: "Replicas",
	load: ({cluster}) => cluster.usesRaft ? cluster.durableQueues() : {rows: []},
	draw: ({cluster}, {rows, more}, settings) => [
		el("h1", "Replicas"),
		card("Durable queues", rows.length > ROWS_SHOWN && !settings.all && [el("span.muted", `${ROWS_SHOWN} of ${count(rows.length)}, those with problems first`),
			button(url("replicas", {all: "true"}), `Show ${count(rows.length)}`)], table([
			["Queue", "text", q => queueLink(q.name)],
			["Durability", "", q => q.durability],
			["State", "", q => pill(q.state === "remote" ? "no answer" : q.state)],
			["Dispatcher", "text.node", q => cluster.label(q.dispatcher)],
			["Copies", "wrap", q => q.copies.map(c => [pill(`${cluster.label(c.node)}: ${c.state}`, stateColour(c.state)), " "])],
			["Wanted", "number", q => count(q.copies_wanted)],
			["Minimum", "number", q => count(q.min_copies)],
			["Messages", "number", q => q.fromDispatcher ? count(q.messages) : "?"],
			["Largest lag", "number", q => q.fromDispatcher ? bytes(Math.max(0, ...q.copies.map(c => c.lag_bytes))) : "?"],
		], settings.all ? rows : rows.slice(0, ROWS_SHOWN), "There are no durable queues. On a node with data_dir, a queue goes to disk with its first message or task."),
			more && note("The nodes have further durable queues, which ", el("code", "ringpostctl copies PREFIX"), " lists.")),
	],
};
