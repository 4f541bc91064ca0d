/* SPDX-License-Identifier: Apache-2.0 */

/*
 * A job requester and a worker for ../test_jobs.py, with etcd's JSON gateway.
 *
 *   job run|work HOST:PORT QUEUE LINE|COUNT
 *
 * `run` submits LINE and prints the response chunks. `work` runs COUNT jobs, and responds with each
 * word in upper case. ../test_jobs.py has the build commands.
 */
#include <ctype.h>
#include <curl/curl.h>
#include <jansson.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

static const char *address, *queue, *what;
static int left; /* the number of jobs that the worker has yet to run */

static void must(int good, const char *text)
{
	if (good)
		return;
	fprintf(stderr, "%s\n", text);
	exit(1);
}

/* Returns the next word in upper case, in a static buffer, or NULL at the end of the line. */
static char *next_word(const char **at, const char *end)
{
	static char word[256];
	size_t n = 0;

	while (*at < end && isspace((unsigned char)**at))
		++*at;
	while (*at < end && !isspace((unsigned char)**at) && n + 1 < sizeof(word))
		word[n++] = (char)toupper((unsigned char)*(*at)++);
	word[n] = '\0';
	return n > 0 ? word : NULL;
}

/* ---- The JSON gateway. Bytes are base64, and a watch sends one response per line. ---- */

static const char digits[] = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/";

static char *encode(const char *in)
{
	size_t n = strlen(in);
	char *text = malloc(n / 3 * 4 + 5), *out = text;

	for (size_t i = 0; i < n; i += 3) {
		unsigned v = (unsigned char)in[i] << 16;

		v |= i + 1 < n ? (unsigned)(unsigned char)in[i + 1] << 8 : 0;
		v |= i + 2 < n ? (unsigned char)in[i + 2] : 0;
		*out++ = digits[v >> 18];
		*out++ = digits[v >> 12 & 63];
		*out++ = i + 1 < n ? digits[v >> 6 & 63] : '=';
		*out++ = i + 2 < n ? digits[v & 63] : '=';
	}
	*out = '\0';
	return text;
}

static char *decode(const char *in)
{
	char *text = malloc(strlen(in) + 1), *out = text;
	unsigned v = 0, bits = 0;

	for (const char *at; *in && (at = strchr(digits, *in)); in++) {
		v = v << 6 | (unsigned)(at - digits);
		bits += 6;
		if (bits >= 8)
			*out++ = (char)(v >> (bits -= 8));
	}
	*out = '\0';
	return text;
}

static size_t ignore(char *data, size_t size, size_t count, void *user)
{
	(void)data, (void)user;
	return size * count;
}

/* Puts a JSON value on a key. Takes ownership of `value`. */
static void put(const char *key, json_t *value)
{
	char *text = json_dumps(value, JSON_COMPACT), *key64 = encode(key), *value64 = encode(text);
	json_t *request = json_pack("{s:s, s:s}", "key", key64, "value", value64);
	char *body = json_dumps(request, 0), url[256];
	CURL *curl = curl_easy_init();

	snprintf(url, sizeof(url), "http://%s/v3/kv/put", address);
	curl_easy_setopt(curl, CURLOPT_URL, url);
	curl_easy_setopt(curl, CURLOPT_POSTFIELDS, body);
	curl_easy_setopt(curl, CURLOPT_FAILONERROR, 1L);
	curl_easy_setopt(curl, CURLOPT_WRITEFUNCTION, ignore);
	must(curl_easy_perform(curl) == CURLE_OK, "the put failed");
	curl_easy_cleanup(curl);
	json_decref(request);
	json_decref(value);
	free(text), free(key64), free(value64), free(body);
}

static const char *uuid(char text[37])
{
	FILE *file = fopen("/proc/sys/kernel/random/uuid", "r");

	must(file && fgets(text, 37, file), "cannot read a UUID");
	fclose(file);
	return text;
}

static char reply[64], line[4 << 20];
static size_t used;
static int done;

static void put_job(void)
{
	char key[600], id[37];

	snprintf(key, sizeof(key), "/q/%s/producer/%s", queue, uuid(id));
	put(key, json_pack("{s:i, s:i, s:s, s:s}", "v", 1, "ttl_ms", 20000, "reply_to", reply,
			 "data", what));
}

static void take_answer(const char *value)
{
	json_t *answer = json_loads(value, 0, NULL), *error = json_object_get(answer, "error");
	const char *data = json_string_value(json_object_get(answer, "data"));

	must(!error, value);
	if (data)
		puts(data);
	done = json_is_true(json_object_get(answer, "final"));
	json_decref(answer);
}

static void take_job(const char *key, const char *value)
{
	json_t *job = json_loads(value, 0, NULL);
	const char *at = json_string_value(json_object_get(job, "data")), *word;
	const char *end = at + strlen(at);
	char answer[600];

	snprintf(answer, sizeof(answer), "/q/%s/producer/%s",
		json_string_value(json_object_get(job, "reply_to")), strrchr(key, '/') + 1);
	while ((word = next_word(&at, end)))
		put(answer, json_pack("{s:i, s:s}", "v", 1, "data", word));
	put(answer, json_pack("{s:i, s:b}", "v", 1, "final", 1));
	done = --left == 0;
	json_decref(job);
}

static void take_line(const char *text, int working)
{
	json_t *answer = json_loads(text, 0, NULL), *result = json_object_get(answer, "result"),
	       *event;
	size_t i;

	if (json_is_true(json_object_get(result, "created")) && !working)
		put_job();
	json_array_foreach(json_object_get(result, "events"), i, event)
	{
		json_t *kv = json_object_get(event, "kv");
		char *key, *value;

		if (json_object_get(event, "type") || done)
			continue; /* a PUT event has no type; a DELETE event withdraws the job */
		key = decode(json_string_value(json_object_get(kv, "key")));
		value = decode(json_string_value(json_object_get(kv, "value")));
		if (working)
			take_job(key, value);
		else
			take_answer(value);
		free(key), free(value);
	}
	json_decref(answer);
}

static size_t on_lines(char *data, size_t size, size_t count, void *user)
{
	for (size_t i = 0; i < size * count; i++) {
		if (data[i] != '\n' && used + 1 < sizeof(line)) {
			line[used++] = data[i];
			continue;
		}
		line[used] = '\0';
		used = 0;
		take_line(line, *(int *)user);
	}
	return done ? 0 : size * count; /* returning 0 ends the watch */
}

static void consume(CURL *curl, const char *name, int working)
{
	char key[600], url[256], id[37], *key64;
	json_t *request;
	char *body;

	snprintf(key, sizeof(key), "/q/%s/consumer/%s", name, uuid(id));
	key64 = encode(key);
	request = json_pack("{s:{s:s}}", "create_request", "key", key64);
	body = json_dumps(request, 0);
	snprintf(url, sizeof(url), "http://%s/v3/watch", address);
	curl_easy_setopt(curl, CURLOPT_URL, url);
	curl_easy_setopt(curl, CURLOPT_POSTFIELDS, body);
	curl_easy_setopt(curl, CURLOPT_WRITEFUNCTION, on_lines);
	curl_easy_setopt(curl, CURLOPT_WRITEDATA, &working);
	curl_easy_perform(curl);
	must(done, "the watch ended");
	json_decref(request);
	free(key64), free(body);
}

int main(int argc, char **argv)
{
	char id[37];
	int working;
	CURL *curl;

	must(argc == 5, "job run|work HOST:PORT QUEUE LINE|COUNT");
	working = !strcmp(argv[1], "work");
	address = argv[2];
	queue = argv[3];
	what = argv[4];
	left = atoi(what);
	curl_global_init(CURL_GLOBAL_DEFAULT);
	curl = curl_easy_init();
	snprintf(reply, sizeof(reply), "reply-%s", uuid(id));
	consume(curl, working ? queue : reply, working);
	curl_easy_cleanup(curl);
	return 0;
}
