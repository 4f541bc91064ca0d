// SPDX-License-Identifier: Apache-2.0

// The dead-letter queues, and their first messages.

import {ROW_LIMITS} from "/ui/lists.js";
import {firstMessages, messageTable, queueLink, queueTable} from "/ui/queue_parts.js";
import {card, count, el, link, note, plural, url} from "/ui/widgets.js";

const QUEUES_OPENED = 5;

export const deadLettersView = {
	tab: "Dead letters",
	queueOf: () => "",
	async load({cluster, access}) {
		const {rows, matched} = await cluster.rank({order: "messages", dead_letters: true, limit: ROW_LIMITS.at(-1)});
		const lists = await Promise.all(rows.filter(q => q.messages > 0).slice(0, QUEUES_OPENED).map(async q =>
			({q, reply: await firstMessages(access, q.name, q.dispatcher)})));
		return {rows, matched, lists};
	},
	draw: ({cluster}, {rows, matched, lists}) => [
		el("h1", "Dead letters"),
		card("Dead-letter queues", el("span.muted", "Replay messages with ", el("code", "ringpostctl dead-letters replay QUEUE")),
			queueTable(cluster, rows, "There are no dead letters. A queue policy with dead_letter names the queue that receives discarded messages."),
			matched > rows.length && note(`These are the deepest of ${count(matched)} queues. `, link(url("queues", {problem: "dead_letters"}), "List those that have messages")),
			rows[lists.length]?.messages > 0 && note(`The messages of the ${lists.length} deepest queues follow. Open any other queue to see its messages.`)),
		lists.map(({q, reply}) => card(queueLink(q.name), el("span.muted", plural(q.messages, "message")), messageTable(q, reply))),
	],
};
