// SPDX-License-Identifier: Apache-2.0

// The list of all consumers and workers.

import {CONSUMER_SCORES} from "/ui/cluster.js";
import {listTitle, rankRequest, rankedList} from "/ui/lists.js";
import {MESSAGE_WORDS, consumerColumns, queueLink} from "/ui/queue_parts.js";
import {table} from "/ui/widgets.js";

export const consumersView = {
	tab: "Consumers and workers",
	isList: true,
	async load({cluster}, settings) {
		const request = {...rankRequest(settings, CONSUMER_SCORES, "silent"), consumers: true};
		return {request, ...await cluster.rank(request)};
	},
	draw: ({cluster}, data, settings) => [listTitle("consumers", "Consumers and workers", settings), rankedList("consumers", settings, data, sort => table(
		[["Queue", "text", c => queueLink(c.queue), sort("name")], ...consumerColumns(cluster, {...MESSAGE_WORDS, consumer: "Name", unacked: "In flight", prefetch: "Slots"}, sort)],
		data.rows, "No consumer or worker matches."))],
};
