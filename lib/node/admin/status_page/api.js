// SPDX-License-Identifier: Apache-2.0

// The calls of the status page, and its session. The page calls the Admin methods
// (proto/ringpost/v1/admin.proto) of the node that has served it, and that node forwards calls to the other nodes.
//
// In a response and in a request, \xNN stands for a byte, so that a name need not be UTF-8.

export const INVALID_ARGUMENT = 3, NOT_FOUND = 5, PERMISSION_DENIED = 7, UNIMPLEMENTED = 12, UNAUTHENTICATED = 16;
// A list of names is kept this long for each record that the node has read, which bounds the cost of polling.
const NAMES_KEEP_MS = 1;

// A failed call. `code` is the gRPC status, and is undefined if no response has arrived.
export class CallError extends Error {
	constructor(message, code) {
		super(message);
		this.code = code;
	}

	// A mere refusal ends no login.
	get needsLogin() {
		return this.code === UNAUTHENTICATED || /user name is empty|auth store is old|user name not found/.test(this.message);
	}
}

async function post(path, request, headers) {
	let response, text;
	try {
		response = await fetch(path, {method: "POST", headers, body: JSON.stringify(request), signal: AbortSignal.timeout(8000)});
		text = await response.text();
	} catch {
		throw new CallError("The node that serves this page does not answer.");
	}
	const body = response.headers.get("content-type") === "application/json" ? JSON.parse(text) : {message: text};
	if (!response.ok)
		throw new CallError(body.message, body.code);
	return body;
}

// ---- the session; the token lasts as long as the browser's tab ----

export const user = () => sessionStorage.getItem("user");

export async function logIn(name, password) {
	sessionStorage.setItem("token", (await post("/v3/auth/authenticate", {name, password})).token);
	sessionStorage.setItem("user", name);
}

export function logOut() {
	sessionStorage.clear();
	keptNames.clear();
}

// Converts a node id from the decimal form of a response to the form that operators see.
export const hex = id => BigInt(id).toString(16);

// Calls an Admin method on the node with the given id, or on the serving node.
export function call(method, request = {}, node = null) {
	const headers = {"grpc-timeout": "5S"}, token = sessionStorage.getItem("token");
	if (token)
		headers.authorization = token;
	if (node)
		headers["grpc-metadata-ringpost-node"] = hex(node);
	return post(`/ui/api/${method}`, request, headers);
}

// ---- names ----

const utf8Length = text => new TextEncoder().encode(text).length;

function swapCase(letter) {
	const other = letter === letter.toLowerCase() ? letter.toUpperCase() : letter.toLowerCase();
	return utf8Length(other) === utf8Length(letter) ? other : letter;
}

// Returns the fields of a request that select the queues whose name contains a text, in any letter case.
export const containing = text =>
	({contains: text, other_case: text.replace(/\\x[0-9a-f]{2}|./gsu, part => [...part].length > 1 ? part : swapCase(part))});

// The recent responses of Admin.QueueNames, by their request.
const keptNames = new Map();

// Returns the reply to a QueueNamesRequest.
export async function queueNames(request) {
	const key = JSON.stringify(request);
	for (const [other, {until_ms}] of keptNames)
		if (until_ms < performance.now())
			keptNames.delete(other);
	const reply = keptNames.get(key) ?? await call("QueueNames", request);
	reply.until_ms ??= performance.now() + reply.examined * NAMES_KEEP_MS;
	keptNames.set(key, reply);
	return reply;
}

// Returns the record of the queue with this name, or else those of the queues whose name differs only in its case.
export async function queuesCalled(name, silent = []) {
	const {queues} = await queueNames({...containing(name), whole_name: true, limit: 25, silent});
	return queues.some(q => q.name === name) ? queues.filter(q => q.name === name) : queues;
}

// Returns the records of the queues that a user may mean by a text: those of queuesCalled(), or else those whose name
// contains the text. `spelling` is set if the text differs from a single queue's name only in its case.
export async function queuesMeant(text) {
	const called = await queuesCalled(text);
	if (called.length === 0)
		return {similar: (await queueNames({...containing(text), limit: 25})).queues};
	return {similar: called, spelling: called.length === 1 && called[0].name !== text && called[0].name};
}
