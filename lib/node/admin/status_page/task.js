// SPDX-License-Identifier: Apache-2.0

// The view of one task: its attempts, its error, its progress and its input.

import {INVALID_ARGUMENT, NOT_FOUND, PERMISSION_DENIED, call, queuesMeant} from "/ui/api.js";
import {queueLink, taskLink} from "/ui/queue_parts.js";
import {TASK_STATES, errorText, missingQueue, taskSearch, taskState} from "/ui/tasks.js";
import {DASH, bar, bytes, card, count, dateAndTime, duration, el, link, multiline, note, pill, table, tiles, url} from "/ui/widgets.js";

const CAUSE_COLOURS = {running: "blue", succeeded: "green", cancelled: "muted", worker_left: "amber"};
// The search for a task without its function's name lists this many pages of tasks in each refresh.
const SEARCH_PAGES = 2, FUNCTIONS_MAX = 32;

const isFinished = status => ["succeeded", "failed", "cancelled"].includes(status.state);
const milliseconds = ms => duration(ms * 1e6);
const errorOf = error => error ? errorText(`${error.code}: ${error.reason}`, error.frame) : DASH;
const lines = text => el("pre.mono", multiline(text));

// Shows the wait and the attempts on a line from the submission to the end of the last attempt.
function attemptsCard(status, node_ms) {
	const {history} = status, start_ms = history.submitted_at_ms;
	const now_ms = isFinished(status) ? 0 : node_ms;
	const rows = history.attempts.map(a => ({...a, name: `Attempt ${a.attempt}`, cause: a.cause ?? "running", until_ms: a.ended_at_ms ?? now_ms}));
	if (history.waited_ms !== undefined)
		rows.unshift({name: "In the queue", started_at_ms: start_ms, until_ms: start_ms + history.waited_ms});
	const length_ms = Math.max(1, now_ms - start_ms, ...rows.map(r => r.until_ms - start_ms));
	const share = ms => Math.max((ms - start_ms) / length_ms, 1e-9);
	const colour = r => r.cause ? CAUSE_COLOURS[r.cause] ?? "red" : "muted";
	return card("Attempts", el("span.muted", "The last failed attempt and the latest one, on the dispatcher's clock"), table([
		["Step", "", r => r.name],
		["Worker", "text", r => r.worker ?? DASH],
		["Started", "", r => dateAndTime(r.started_at_ms)],
		["Timeline", "wide", r => r.started_at_ms ? bar(share(r.started_at_ms), share(r.until_ms), colour(r)) : DASH],
		["Lasted", "number", r => r.started_at_ms ? milliseconds(Math.max(0, r.until_ms - r.started_at_ms)) : DASH],
		["Cause", "", r => r.cause && pill(r.cause.replaceAll("_", " "), colour(r))],
		["Error", "wrap", r => errorOf(r.error)],
	], rows, "No attempt is known."),
	history.incomplete && note("The history is incomplete, as after a restart or a failover, or during an upgrade."));
}

function inputCard(input, input_bytes) {
	const start = Uint8Array.from(atob(input), c => c.charCodeAt(0));
	const extent = start.length < input_bytes ? `the first ${bytes(start.length)} of ${bytes(input_bytes)}` : bytes(input_bytes);
	return card("Input", el("span.muted", extent), lines(new TextDecoder().decode(start)));
}

// Shows the status and the input of a task. `node_ms` is the time on the node's clock, which may differ from the browser's.
function taskCards({status, input, input_bytes}, node_ms) {
	const {history, error} = status;
	return [
		tiles([
			["Submitted", dateAndTime(history.submitted_at_ms), "or last retried"],
			["Waited", milliseconds(history.waited_ms), "for the first delivery"],
			["Attempts", count(status.attempt), isFinished(status) ? "since the submission or the last retry" : status.next_attempt_at_ms ? `so far, the next at ${dateAndTime(status.next_attempt_at_ms)}` : "so far"],
		]),
		status.progress && card("Progress", null, el("div.note", multiline(status.progress))),
		error && card(isFinished(status) ? "Error" : "Last error", null, el("div.note.error", errorOf(error))),
		error?.traceback && card("Traceback", null, lines(error.traceback)),
		attemptsCard(status, node_ms),
		input_bytes > 0 && inputCard(input, input_bytes),
	];
}

// Returns the status of a task, or the CallError `refusal`. With `withInput`, the result also has the start of the input.
async function peek(queue, id, withInput) {
	try {
		const reply = await call("PeekTask", {queue, id, act: withInput ? "input" : ""});
		return {status: JSON.parse(reply.status), input: reply.input, input_bytes: reply.input_bytes};
	} catch (e) {
		if (e.needsLogin || ![INVALID_ARGUMENT, NOT_FOUND, PERMISSION_DENIED].includes(e.code))
			throw e;
		return {refusal: e};
	}
}

// The node logs each read of an input, so the page reads the input once for each submission of the task.
async function peekWithInput(queue, id, visit) {
	const found = await peek(queue, id, false), submitted_ms = found.status?.history.submitted_at_ms;
	if (found.status && (!visit.first || visit.submitted_ms !== submitted_ms))
		Object.assign(visit, {first: await peek(queue, id, true), submitted_ms});
	return {...found, input: visit.first?.input, input_bytes: visit.first?.input_bytes};
}

// Returns the ids FUNCTION:ID of the queue's tasks for an ID. The names of the functions come from the listed tasks: from
// the first ones in each state, and then from further pages in each refresh. The listing starts again after its end.
async function idsWithFunction(queue, id, visit) {
	const replies = visit.functions ? [] : await Promise.all(TASK_STATES.map(state => call("Tasks", {queue, state, max: 32})));
	visit.functions ??= new Set();
	for (let i = 0; i < SEARCH_PAGES && (i === 0 || visit.cursor !== "0"); i++) {
		replies.push(await call("Tasks", {queue, cursor: visit.cursor}));
		visit.cursor = replies.at(-1).cursor;
		visit.hasListedAll ||= visit.cursor === "0";
	}
	const listed = replies.flatMap(r => r.tasks).map(t => t.id);
	for (const other of listed.filter(other => other.includes(":")))
		if (visit.functions.size < FUNCTIONS_MAX || other.endsWith(`:${id}`))
			visit.functions.add(other.endsWith(`:${id}`) ? other.slice(0, -id.length) : other.slice(0, other.indexOf(":") + 1));
	const ids = [...visit.functions].map(prefix => prefix + id), results = await Promise.all(ids.map(other => peek(queue, other, false)));
	return ids.filter((other, i) => results[i].status);
}

// Looks for what the user may have meant by a queue and an id that name no task.
async function search(access, {queue, id}, refusal, visit) {
	if (refusal.code === INVALID_ARGUMENT)
		return {refusal};
	const {similar, spelling} = await queuesMeant(queue), exists = similar[0]?.name === queue;
	if (spelling)
		return {redirect: url("task", {queue: spelling, id})};
	if (!exists && (similar.length > 0 || access.reads_tasks))
		return {similar};
	if (refusal.code !== NOT_FOUND || !access.reads_tasks)
		return {refusal};
	const ids = await idsWithFunction(queue, id, visit);
	return ids.length === 1 ? {redirect: url("task", {queue, id: ids[0]})} : {ids, isSearching: !visit.hasListedAll};
}

function noTask({access}, {refusal, similar, ids, isSearching}, {queue, id}) {
	if (similar)
		return missingQueue(access, queue, similar, name => url("task", {queue: name, id}));
	if (refusal)
		return card("No task to show", null, note(refusal.message));
	if (ids.length > 0)
		return card("Which task?", null, note("Several functions have a task with this id: ", ids.map((other, i) => [i > 0 && ", ", taskLink(queue, other)])));
	return card("No such task", null, note(`Queue "${queue}" has no task "${id}". Ids are case-sensitive. If the id is right, the task's outcome may have expired. `,
		isSearching && "The page is still looking for the id among the tasks of further functions. ", link(url("tasks", {queue}), "List the queue's tasks")));
}

const taskHead = (context, settings, status) =>
	el("div.title", el("h1", queueLink(settings.queue), " / ", settings.id), taskSearch(settings), status && taskState(status.state));

export const taskView = {
	parent: "tasks",
	isForOwners: true,
	queueOf: settings => settings.queue,
	head: taskHead,
	async load({access}, settings, visit) {
		if (!settings.queue || !settings.id)
			return {redirect: url("tasks", {queue: settings.queue})};
		const found = await peekWithInput(settings.queue, settings.id, visit);
		return found.status ? {...found, node_ms: access.wall_us / 1000} : search(access, settings, found.refusal, visit);
	},
	draw: (context, found, settings) => [taskHead(context, settings, found.status), found.status ? taskCards(found, found.node_ms) : noTask(context, found, settings)],
};
