// SPDX-License-Identifier: Apache-2.0

// The part of the status page that explains one task: its attempts, its error, its progress and its input.

import {DASH, bar, bytes, card, count, duration, el, note, pill, table, tiles} from "/ui/widgets.js";

const STATE_COLOURS = {succeeded: "green", failed: "red", cancelled: "muted"};
const CAUSE_COLOURS = {running: "blue", succeeded: "green", cancelled: "muted", worker_left: "amber"};

export const isFinished = status => status.state in STATE_COLOURS;
export const taskState = status => pill(status.state, STATE_COLOURS[status.state]);

const milliseconds = ms => duration(ms * 1e6);
const clock = ms => ms ? new Date(ms).toLocaleString("sv-SE") : DASH;
const errorText = error => error ? [`${error.code}: ${error.reason}`, error.frame && el("div.mono.muted", error.frame)] : DASH;

// el() escapes each control character, so a text keeps its layout only line by line.
const lines = text => el("pre.mono", text.split("\n").map(line => el("div", line.replaceAll("\t", "    ") || " ")));

// Shows the wait and the attempts on a line from the submission to the end of the last attempt.
function attemptsCard(status) {
	const {history} = status, start_ms = history.submitted_at_ms;
	const now_ms = isFinished(status) ? 0 : Date.now();
	const rows = history.attempts.map(a => ({...a, name: `Attempt ${a.attempt}`, cause: a.cause ?? "running", until_ms: a.ended_at_ms ?? now_ms}));
	if (history.waited_ms !== undefined)
		rows.unshift({name: "In the queue", started_at_ms: start_ms, until_ms: start_ms + history.waited_ms});
	const length_ms = Math.max(1, now_ms - start_ms, ...rows.map(r => r.until_ms - start_ms));
	const share = ms => Math.max((ms - start_ms) / length_ms, 1e-9);
	const colour = r => r.cause ? CAUSE_COLOURS[r.cause] ?? "red" : "muted";
	return card("Attempts", el("span.muted", "The last failed attempt and the latest one, on the dispatcher's clock"), table([
		["Step", "", r => r.name],
		["Worker", "text", r => r.worker ?? DASH],
		["Started", "", r => clock(r.started_at_ms)],
		["Timeline", "wide", r => r.started_at_ms ? bar(share(r.started_at_ms), share(r.until_ms), colour(r)) : DASH],
		["Lasted", "number", r => r.started_at_ms ? milliseconds(Math.max(0, r.until_ms - r.started_at_ms)) : DASH],
		["Cause", "", r => r.cause && pill(r.cause.replaceAll("_", " "), colour(r))],
		["Error", "wrap", r => errorText(r.error)],
	], rows, "No attempt is known."),
	history.incomplete && note("The history is incomplete, as after a restart or a failover, or during an upgrade."));
}

function inputCard(input, input_bytes) {
	const start = Uint8Array.from(atob(input), c => c.charCodeAt(0));
	const extent = start.length < input_bytes ? `the first ${bytes(start.length)} of ${bytes(input_bytes)}` : bytes(input_bytes);
	return card("Input", el("span.muted", extent), lines(new TextDecoder().decode(start)));
}

// Shows the status and the input of a task.
export function taskCards({status, input, input_bytes}) {
	const {history, error} = status;
	return [
		tiles([
			["Submitted", clock(history.submitted_at_ms), "or last retried"],
			["Waited", milliseconds(history.waited_ms), "for the first delivery"],
			["Attempts", count(status.attempt), isFinished(status) ? "in total" : "so far"],
		]),
		status.progress && card("Progress", null, note(status.progress)),
		error && card(isFinished(status) ? "Error" : "Last error", null, note(errorText(error))),
		error?.traceback && card("Traceback", null, lines(error.traceback)),
		attemptsCard(status),
		input_bytes > 0 && inputCard(input, input_bytes),
	];
}
