// SPDX-License-Identifier: Apache-2.0

// The view Tasks: the search for a task, the queues of a user who may not see the cluster, and the list of a queue's
// tasks. The list filters as `ringpostctl task list` does.

import {call, containing, hex, queueNames, queuesCalled, queuesMeant} from "/ui/api.js";
import {listTitle} from "/ui/lists.js";
import {outageCard, outageMeaning} from "/ui/outage.js";
import {hiddenNote, queueLink, taskLink} from "/ui/queue_parts.js";
import {DASH, button, card, count, duration, el, link, multiline, note, pill, plural, table, url} from "/ui/widgets.js";

export const TASK_STATES = ["waiting", "delayed", "running", "succeeded", "failed", "cancelled"];
const STATE_COLOURS = {running: "blue", succeeded: "green", failed: "red"};
const PAGE_ROWS = 50;
// The node filters only by state. With another filter, a page examines the tasks of a few of the largest replies.
const FILTER_CALLS_MAX = 8;
// The list of a user's queues counts up to this many failed tasks in each queue, and waits this long for the counts.
const FAILURES_MAX = 100, COUNTS_WAIT_MS = 500;
// A count may scan all tasks of its queue. It is kept for a multiple of the time that it has taken, and for a minimum time.
const COUNT_KEEP_FACTOR = 50, COUNT_KEEP_MS = 10000;

export const taskState = state => pill(state, STATE_COLOURS[state] ?? "muted");
export const errorText = (text, frame) => [text ? multiline(text) : DASH, frame && el("div.mono.muted", frame)];

// A form whose fields become the settings of a view. New settings replace the form, so that its fields follow Back.
const settingsForm = (view, settings, ...fields) =>
	el("form.search", {id: `${view} ${JSON.stringify(settings)}`, "data-view": view, role: "search"}, fields);
const textField = (name, label, value, more) => el("input", {name, value, placeholder: label, "aria-label": label, ...more});

// The form opens the page of a task. Without an id, the form leads to the list of the queue's tasks.
export const taskSearch = ({queue, id}, asksForQueue = true) => settingsForm("task", {queue, id},
	textField("queue", "Queue", queue, asksForQueue ? {required: ""} : {type: "hidden"}), textField("id", "Task id", id), el("button", "Find"));

// Explains why a name leads to no queue. `similar` comes from queuesMeant(). Other users' queues are unknown to an owner.
export function missingQueue(access, name, similar, urlOf) {
	if (similar.length === 0)
		return card("No such queue", null, note(`Queue "${name}" does not exist.`));
	const verdict = access.sees_cluster || access.reads_tasks ? "does not exist, but these do" : "is not among your queues, but these are";
	return card("Which queue?", null, note(`Queue "${name}" ${verdict}: `, similar.map((q, i) => [i > 0 && ", ", link(urlOf(q.name), q.name)])));
}

// ---- the user's queues ----

// Renews the expired counts of failed tasks, for one queue at a time. `counts` maps a name to {failed, more} or {error}.
async function countFailures(queues, counts) {
	for (const {name} of queues.filter(q => !q.state && !(counts.get(q.name)?.until_ms > performance.now()))) {
		const start_ms = performance.now();
		try {
			const {tasks, cursor} = await call("Tasks", {queue: name, state: "failed", max: FAILURES_MAX});
			const keep_ms = Math.max(COUNT_KEEP_MS, (performance.now() - start_ms) * COUNT_KEEP_FACTOR);
			counts.set(name, {failed: tasks.length, more: cursor !== "0", until_ms: start_ms + keep_ms});
		} catch (error) {
			// The next refresh reports a lost node or login.
			if (error.code === undefined || error.needsLogin)
				return;
			counts.set(name, {error});
		}
	}
}

// A slow queue does not delay the list: its count appears with a later refresh.
async function loadOwnQueues(settings, visit) {
	const own = await queueNames({...containing(settings.filter?.trim() ?? ""), after: settings.after, limit: PAGE_ROWS});
	visit.counts ??= new Map();
	visit.counting ??= countFailures(own.queues, visit.counts).finally(() => visit.counting = null);
	await Promise.race([visit.counting, new Promise(resolve => setTimeout(resolve, COUNTS_WAIT_MS))]);
	return {...own, queues: own.queues.map(q => q.state ? q : {...q, ...visit.counts.get(q.name)})};
}

function ownState(q) {
	if (q.state)
		return [pill(q.state, "red"), ` on node ${hex(q.dispatcher)}`];
	return q.error ? pill("no answer") : pill("in service", "muted");
}

function ownLists(q) {
	if (q.state || q.error)
		return el("span.muted", q.state ? outageMeaning(q.state) : q.error.message);
	return ["failed", "running", "waiting"].map((state, i) => [i > 0 && " \u00b7 ", link(url("tasks", {queue: q.name, state}), `${state} tasks`)]);
}

function ownQueues({queues, matched}, settings) {
	const empty = settings.filter ? "No queue matches." : "You may list the tasks of no queue. That needs read permission on /q/QUEUE/t/.";
	return card(`${count(queues.length)} of ${count(matched)}${settings.after ? " remaining" : ""}`, [
		settings.after && button(url("tasks", {...settings, after: ""}), "First page"),
		matched > queues.length && button(url("tasks", {...settings, after: queues.at(-1).name}), "Next page"),
	], table([
		["Queue", "text", q => link(url("tasks", {queue: q.name}), q.name)],
		["State", "state", ownState],
		["Kept failed tasks", "number", q => el(q.failed > 0 ? "b.red" : "span", q.more && "\u2265 ", count(q.failed))],
		["Tasks", "wrap", ownLists],
	], queues, empty));
}

const searchCard = () => card("Find a task", taskSearch({}),
	note("Enter the id that the task was given, with or without its function's name. Without an id, you get the list of the queue's tasks."));

// ---- the tasks of a queue ----

async function loadPage({queue, state, code, function: name, cursor = "0"}) {
	const isSelected = t => (!code || t.code.toLowerCase() === code.toLowerCase()) && (!name || t.calls_function || t.id.startsWith(`${name}:`));
	const page = {rows: [], examined: 0, cursor};
	for (let i = 0; i < FILTER_CALLS_MAX && page.rows.length < PAGE_ROWS && (i === 0 || page.cursor !== "0"); i++) {
		const reply = await call("Tasks", {queue, state, function: name, cursor: page.cursor, max: code || name ? 0 : PAGE_ROWS});
		page.rows.push(...reply.tasks.filter(isSelected));
		page.examined += reply.tasks.length;
		page.cursor = reply.cursor;
	}
	return page;
}

async function loadList(access, settings) {
	let page;
	try {
		page = access.reads_tasks && await loadPage(settings);
	} catch (error) {
		const record = error.code !== undefined && !error.needsLogin && (await queuesCalled(settings.queue)).find(q => q.name === settings.queue);
		if (record?.state)
			return {outage: record};
		throw error;
	}
	if (page.examined > 0)
		return {page};
	const {similar, spelling} = await queuesMeant(settings.queue);
	if (spelling)
		return {redirect: url("tasks", {...settings, queue: spelling})};
	if (similar[0]?.name === settings.queue)
		return similar[0].state ? {outage: similar[0]} : {page};
	return page || similar.length > 0 ? {similar} : {page};
}

const filterForm = ({queue, state, code, function: name}) => settingsForm("tasks", {queue, state, code, name},
	el("input", {name: "queue", type: "hidden", value: queue}),
	el("select", {name: "state", "aria-label": "State"}, ["", ...TASK_STATES].map(s => el("option", {value: s, selected: s === state && ""}, s || "any state"))),
	textField("code", "Error code", code), textField("function", "Function", name), el("button", "Filter"));

function listCard({rows, examined, cursor}, settings) {
	const hasMore = cursor !== "0";
	return card(`${plural(rows.length, "task")}${hasMore || settings.cursor ? " on this page" : ""}, oldest first`, [
		filterForm(settings),
		settings.cursor && button(url("tasks", {...settings, cursor: ""}), "First page"),
		hasMore && button(url("tasks", {...settings, cursor}), "Next page"),
	], table([
		["Task", "text", t => taskLink(settings.queue, t.id)],
		["State", "state", t => taskState(t.state)],
		["Attempts", "number", t => count(t.attempt)],
		["Age", "number", t => duration(t.age_ns)],
		["Code", "text", t => t.code || DASH],
		["Progress or last error", "wrap", t => t.progress ? multiline(t.progress) : errorText(t.reason, t.frame)],
	], rows, "No task matches."), hasMore && note(`This page covers ${plural(examined, "task")}. More follow on the next page.`));
}

const listHead = ({access}, {queue}) => el("div.title",
	el("h1", access?.sees_cluster ? queueLink(queue) : [link(url("tasks"), "Your queues"), " / ", queue], " / Tasks"), taskSearch({queue}));

export const tasksView = {
	tab: "Tasks",
	isForOwners: true,
	queueOf: settings => settings.queue ?? "",
	head: (context, settings) => settings.queue && listHead(context, settings),
	async load({access}, settings, visit) {
		if (settings.queue)
			return loadList(access, settings);
		return access.sees_cluster ? {} : {own: await loadOwnQueues(settings, visit)};
	},
	draw(context, {own, page, similar, outage}, settings) {
		if (!settings.queue)
			return own ? [listTitle("tasks", "Your queues", settings), ownQueues(own, settings), searchCard()] : [el("h1", "Tasks"), searchCard()];
		if (outage)
			return [listHead(context, settings), outageCard(outage, context.cluster?.label(outage.dispatcher) ?? hex(outage.dispatcher))];
		if (similar)
			return [listHead(context, settings), missingQueue(context.access, settings.queue, similar, queue => url("tasks", {queue}))];
		return [listHead(context, settings),
			page ? listCard(page, settings) : card("No tasks to show", null, hiddenNote("tasks", `read permission on /q/${settings.queue}/t/`))];
	},
};
