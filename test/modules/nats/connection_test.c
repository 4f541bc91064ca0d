/* SPDX-License-Identifier: Apache-2.0 */

/* Tests the life of a NATS connection: the handshake, protocol errors, timeouts and limits. */

#include <inttypes.h>

#include <modules/nats/conn/output_priv.h>

#include "dialogue.h"

/* ---- The handshake ---- */

static void info_describes_the_node_and_the_client(void **state)
{
	struct client *first = connect_client();
	struct client *second = connect_from(7, "");

	assert_json(first->info,
		"{'server_name':'one','host':'127.0.0.1','port':4222,'go':'',"
		"'max_payload':1572864,'client_ip':'127.0.0.1','tls_verify':false}");
	assert_json(second->info, "{'client_ip':'127.0.0.7'}");
	assert_int_not_equal(
		number_at(first->info, "client_id"), number_at(second->info, "client_id"));
}

static void announce_urls(const char *urls)
{
	strcpy(node_options.settings.local_urls, urls);
	reconfigure();
}

static void expect_info_after_first_pong(struct client *c)
{
	expect_nothing(c);
	say(c, "PING\r\n");
	expect_line(c, "PONG");
	assert_json(expect_line(c, "INFO *"), "{'connect_urls':[]}");
	say(c, "PING\r\n");
	expect_line(c, "PONG");
	expect_nothing(c);
}

static void a_change_during_the_handshake_is_announced_after_the_first_pong(void **state)
{
	struct client *established, *greeted, *logged_in;

	announce_urls("peer:4222");
	established = connect_client();
	greeted = dial(1);
	logged_in = dial(1);
	assert_json(expect_line(greeted, "INFO *"), "{'connect_urls':['peer:4222']}");
	assert_json(expect_line(logged_in, "INFO *"), "{'connect_urls':['peer:4222']}");
	say(logged_in, "%s", hello("'verbose':true"));
	expect_line(logged_in, "+OK");

	announce_urls("");
	assert_json(expect_line(established, "INFO *"), "{'connect_urls':[]}");
	say(greeted, "%s", hello(""));
	expect_info_after_first_pong(greeted);
	expect_info_after_first_pong(logged_in);
}

/* A shell script behaves in this way. */
static void a_client_may_send_everything_at_once_and_hang_up(void **state)
{
	static const char script[] = "CONNECT {}\r\nsub _r 1\r\nPUB s.k _r 1\r\nx\r\n";
	struct client *admin = connect_client();
	struct client *c = dial(1);

	add_queue(admin, "s", "");
	rig_send(&c->socket, script, strlen(script));
	hang_up(c);
	expect_line(c, "INFO *");
	for (unsigned i = 0; i < 3; i++)
		expect_line(c, "+OK");
	assert_json(expect_line(c, "MSG _r 1 *"), "{'stream':'s','error':null}");
	assert_true(is_closed(c));
	assert_int_equal(depth(admin, "s"), 1);
}

/* ---- The parser ---- */

static void a_protocol_error_closes_only_its_own_connection(void **state)
{
	const struct {
		const char *greeting, *input, *error;
	} cases[] = {
		{"", "POST / HTTP/1.1\r\n", "*must be CONNECT"},
		{"", "CONNECT [\r\n", "*JSON object"},
		{hello(""), repeat("x", 5000), "maximum control line*"},
		{hello(""), "PUB a 9999999\r\n", "Maximum Payload Violation"},
		{hello(""), "PUB a -1\r\n", "Parser Error*"},
		{hello(""), "HPUB a 5 4\r\n", "Parser Error*"},
		{hello(""), "PUB a 1\r\nxyz\r\n", "*announced size"},
		{hello(""), frame("a", .reply = repeat("r", 256)), "*255 bytes"},
		{hello(""), text("SUB a %s\r\n", repeat("1", 33)), "Parser Error*"},
		{hello(""), "UNSUB 1 -1\r\n", "Parser Error*"},
		{hello(""), hello(""), "Unknown Protocol Operation"},
	};
	struct client *bystander = connect_client();

	for (size_t i = 0; i < RP_ARRAY_SIZE(cases); i++) {
		struct client *c = dial(1);

		say(c, "%s%s", cases[i].greeting, cases[i].input);
		expect_line(c, "INFO *");
		expect_line(c, text("-ERR '%s'", cases[i].error));
		assert_true(is_closed(c));
	}
	assert_int_equal(counters()->protocol_errors, RP_ARRAY_SIZE(cases));
	say(bystander, "PING\r\n");
	expect_line(bystander, "PONG");
}

static void operations_may_arrive_byte_by_byte(void **state)
{
	const char *input = text("SUB a 1\r\n%sPING\r\n", frame("a", "body", "A: 1\r\n", "reply"));
	struct client *c = connect_client();

	for (const char *p = input; *p != '\0'; p++)
		say(c, "%c", *p);
	assert_string_equal(expect_line(c, "HMSG a 1 reply 18 22")->payload, "body");
	expect_line(c, "PONG");
}

/* ---- Timeouts ---- */

static void a_client_has_ten_seconds_to_log_in(void **state)
{
	struct client *logged_in = connect_client();
	struct client *silent = dial(1);

	expect_line(silent, "INFO *");
	pass_ms(9990);
	assert_false(is_closed(silent));
	pass_ms(20);
	expect_line(silent, "-ERR 'Authentication Timeout'");
	assert_true(is_closed(silent));
	assert_false(is_closed(logged_in));
}

static void a_login_may_wait_for_the_node_for_a_minute(void **state)
{
	struct client *first = dial(1);
	struct client *second;

	rig.holds_logins = true;
	say(first, "%sPING\r\n", hello(""));
	pass_ms(30000);
	second = dial(1);
	say(second, "%sPING\r\n", hello(""));
	pass_ms(30010);
	expect_line(first, "INFO *");
	expect_line(first, "-ERR 'Authentication Timeout'");

	rig.holds_logins = false;
	say(second, "PING\r\n");
	expect_line(second, "INFO *");
	expect_line(second, "PONG");
}

static void a_client_that_reads_nothing_for_ten_seconds_is_closed(void **state)
{
	struct client *c = connect_client();
	struct client *deaf = connect_client();
	struct rp_span payload = random_bytes(MIB);
	const char *inbox;

	add_queue(c, "s", "");
	for (unsigned i = 0; i < 8; i++)
		assert_ok(request(c, "s.k", .raw_payload = payload));
	deaf->socket.is_deaf = true;
	pull(deaf, "s.w", "{'batch':8}");
	assert_true(counters()->deliveries > 0);
	pass_ms(9900);
	assert_false(is_closed(deaf));

	/* The listener checks once a second. */
	pass_ms(1200);
	assert_true(is_closed(deaf));
	assert_int_equal(counters()->slow_clients, 1);
	inbox = pull(c, "s.w", "{'batch':8}");
	for (unsigned i = 0; i < 8; i++)
		ack(c, expect(c, inbox, "*"), "+ACK");
	assert_int_equal(depth(c, "s"), 0);
}

/* ---- Limits ---- */

static void expect_login_error(uint8_t host, const char *error)
{
	struct client *c = dial(host);

	say(c, "%s", hello(""));
	expect_line(c, "INFO *");
	expect_line(c, error);
	assert_true(is_closed(c));
}

static void connections_are_limited_for_each_address_and_for_the_node(void **state)
{
	struct client *first;

	node_options.settings.connections_max = 3;
	node_options.settings.connections_per_address_max = 2;
	reconfigure();
	first = connect_from(2, "");
	connect_from(2, "");
	expect_login_error(2, "-ERR '*raise nats.connections_per_address'");
	connect_from(3, "");
	expect_login_error(3, "-ERR '*raise nats.connections'");

	hang_up(first);
	connect_from(2, "");
}

static void silent_connections_displace_only_those_of_their_own_address(void **state)
{
	struct client *patient = dial(4);
	struct client *oldest = dial(5);

	/* Connections without a login may also use the free places of nats.connections. */
	node_options.settings.connections_max = 8;
	reconfigure();
	for (unsigned i = 2; i < RP_NATS_ANONYMOUS_MIN + 8; i++)
		dial(5);
	assert_false(is_closed(oldest));
	dial(5);
	assert_true(is_closed(oldest));
	expect_line(oldest, "INFO *");
	expect_nothing(oldest);

	say(patient, "%sPING\r\n", hello(""));
	expect_line(patient, "INFO *");
	expect_line(patient, "PONG");
}

static void begun_logins_do_not_displace_a_newcomer_of_their_address(void **state)
{
	struct client *newcomer;

	node_options.settings.connections_max = 8;
	reconfigure();
	rig.holds_logins = true;
	for (unsigned i = 0; i < RP_NATS_ANONYMOUS_MIN + 8; i++)
		say(dial(5), "%s", hello(""));
	newcomer = dial(5);
	for (unsigned i = 0; i < 10; i++)
		say(dial(5), "%s", hello(""));
	assert_false(is_closed(newcomer));
	rig.holds_logins = false;
}

static void limit_memory(uint64_t bytes)
{
	node_options.settings.memory_bytes = bytes;
	reconfigure();
}

static void the_subscriptions_of_a_connection_are_limited(void **state)
{
	struct client *greedy = connect_client();
	struct client *other = connect_client();

	limit_memory(MIB);
	for (unsigned i = 0; i < 5000 && count_mail(greedy, NULL) == 0; i++)
		say(greedy, "SUB many.%u %u\r\n", i, i);
	expect_line(greedy, "-ERR '*maximum subscriptions exceeded*");
	assert_false(is_closed(greedy));

	say(other, "SUB news 1\r\n");
	publish(greedy, "news", "x");
	expect(other, "1", "x");
}

static void unfinished_messages_close_the_connection_with_the_most_memory(void **state)
{
	struct client *small = connect_client();
	struct client *large = connect_client();
	struct client *last = connect_client();

	limit_memory(3 * MIB);
	say(small, "PUB s.k 1000000\r\nx");
	say(large, "PUB s.k 1500000\r\nx");
	assert_int_equal(counters()->slow_clients, 0);
	say(last, "PUB s.k 1000000\r\nx");
	assert_int_equal(counters()->slow_clients, 1);
	assert_true(is_closed(large));
	assert_false(is_closed(small));
	assert_false(is_closed(last));
}

static void clients_that_do_not_read_give_way_to_a_larger_one(void **state)
{
	struct client *healthy = connect_client();

	limit_memory(3 * MIB);
	for (unsigned i = 0; i < 5; i++) {
		struct client *deaf = connect_client();

		say(deaf, "SUB news.%u 1\r\n", i);
		deaf->socket.is_deaf = true;
		publish(healthy, text("news.%u", i), .raw_payload = random_bytes(400 * KIB));
	}
	assert_int_equal(counters()->slow_clients, 0);
	publish(healthy, "other", .raw_payload = random_bytes(MIB + 200 * KIB));
	assert_false(is_closed(healthy));
	assert_true(count_logged("*nats.memory_bytes is exhausted*does not read*") > 0);
}

static void a_frozen_reader_gives_way_to_a_larger_one_that_has_just_stalled(void **state)
{
	struct client *publisher = connect_client();
	struct client *frozen = connect_client(), *busy = connect_client();

	limit_memory(3 * MIB);
	say(frozen, "SUB old 1\r\n");
	say(busy, "SUB new 1\r\n");
	frozen->socket.is_deaf = true;
	busy->socket.is_deaf = true;
	publish(publisher, "old", .raw_payload = random_bytes(900 * KIB));
	pass_ms(50);
	publish(publisher, "new", .raw_payload = random_bytes(MIB + 200 * KIB));
	publish(publisher, "other", .raw_payload = random_bytes(MIB + 200 * KIB));
	assert_int_equal(counters()->slow_clients, 1);
	assert_true(is_closed(frozen));
}

static void a_refusal_names_the_limit_that_lowers_the_connections(void **state)
{
	node_options.settings.connections_max = 0;
	node_options.settings.connections_bound = RP_NATS_BOUND_MEMORY;
	reconfigure();
	expect_login_error(2, "-ERR '*raise nats.memory_bytes'");
	node_options.settings.connections_bound = RP_NATS_BOUND_FILES;
	reconfigure();
	expect_login_error(2, "-ERR '*open files'");
}

static void the_input_of_a_client_that_does_not_read_stays_unread(void **state)
{
	/* Each of these operations has a response of about its own size. */
	const char *refused = text("SUB %s 1\r\n", repeat("x", 256));
	const unsigned count = 32000;
	struct client *c = connect_client();
	struct client *deaf = connect_client();

	deaf->socket.is_deaf = true;
	say(deaf, "%s", repeat(refused, count));
	assert_in_range(counters()->received_bytes, MIB, 5 * MIB);
	add_queue(c, "s", "");
	store(c, "s.k", "x");
	fetch(c, "s.w", "x");

	deaf->socket.is_deaf = false;
	pass_ms(0);
	assert_int_equal(count_mail(deaf, NULL), count);
}

/* ---- Lame-duck mode ---- */

static void enter_lame_duck_mode(void)
{
	node_options.settings.lame_duck = true;
	node_options.settings.alone = false;
	reconfigure();
}

static void a_lame_duck_closes_a_connection_when_its_messages_are_acked(void **state)
{
	struct client *idle = connect_client();
	struct client *worker = connect_client();
	const struct message *m;

	add_queue(worker, "s", "");
	store(worker, "s.k", "x");
	m = fetch(worker, "s.w", "x");
	enter_lame_duck_mode();
	assert_json(expect_line(worker, "INFO *"), "{'ldm':true}");
	assert_true(is_closed(dial(1)));

	pass_ms(1000);
	assert_true(is_closed(idle));
	assert_false(is_closed(worker));
	ack(worker, m, "+ACK");
	pass_ms(50);
	assert_true(is_closed(worker));
	expect_nothing(worker);
}

static void a_lame_duck_closes_the_remaining_connections_after_three_seconds(void **state)
{
	struct client *worker = connect_client();

	add_queue(worker, "s", "");
	store(worker, "s.k", "x");
	fetch(worker, "s.w", "x");
	enter_lame_duck_mode();
	pass_ms(2950);
	assert_false(is_closed(worker));
	pass_ms(100);
	assert_true(is_closed(worker));
}

static void a_lame_duck_waits_until_a_publisher_has_read_the_announcement(void **state)
{
	struct client *c = connect_client();

	request(c, "$RP.PUB.q");
	c->is_frozen = true;
	enter_lame_duck_mode();
	pass_ms(1000);
	assert_false(is_closed(c));
	expect_line(c, "INFO *");
	expect_line(c, "PING");
	request(c, "$RP.PUB.q");

	say(c, "PONG\r\n");
	pass_ms(200);
	assert_true(is_closed(c));
}

/* ---- Liveness ---- */

static void a_client_is_closed_in_place_of_its_third_ping(void **state)
{
	struct client *frozen, *healthy;

	node_options.settings.ping_interval_ns = 120 * RP_NS_PER_S;
	reconfigure();
	frozen = connect_client();
	healthy = connect_client();
	frozen->is_frozen = true;
	pass_ms(119000);
	expect_nothing(frozen);
	pass_ms(2000);
	expect_line(frozen, "PING");
	pass_ms(238000);
	expect_line(frozen, "PING");
	expect_nothing(frozen);
	pass_ms(3000);
	expect_line(frozen, "-ERR 'Stale Connection'");
	assert_true(is_closed(frozen));
	assert_false(is_closed(healthy));
	assert_int_equal(counters()->stale_clients, 1);
}

static void a_stall_of_the_node_is_not_the_silence_of_a_client(void **state)
{
	struct client *c;

	node_options.settings.ping_interval_ns = 2 * RP_NS_PER_S;
	reconfigure();
	c = connect_client();
	c->is_frozen = true;
	/* The first stall precedes the PING, and the second follows it. */
	for (unsigned i = 0; i < 2; i++) {
		rig.now_ns += 100 * RP_NS_PER_S;
		pass_ms(1);
	}
	expect_line(c, "PING");
	expect_nothing(c);
	assert_false(is_closed(c));
}

static void assert_decimal(uint64_t value)
{
	char expected[24], text[24] = "";

	snprintf(expected, sizeof(expected), "%" PRIu64, value);
	assert_int_equal(
		nats_put_number((uint8_t *)text, value) - (uint8_t *)text, strlen(expected));
	assert_string_equal(text, expected);
}

/* Every group of four digits appears at every place. */
static void numbers_are_written_as_printf_writes_them(void **state)
{
	for (uint64_t group = 0; group < 10000; group++) {
		for (uint64_t scale = 1; scale <= 1000000000000000; scale *= 10) {
			assert_decimal(group * scale);
			assert_decimal(group * scale - 1);
		}
	}
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(numbers_are_written_as_printf_writes_them),
		DIALOGUE(info_describes_the_node_and_the_client),
		DIALOGUE(a_change_during_the_handshake_is_announced_after_the_first_pong),
		DIALOGUE(a_client_may_send_everything_at_once_and_hang_up),
		DIALOGUE(a_protocol_error_closes_only_its_own_connection),
		DIALOGUE(operations_may_arrive_byte_by_byte),
		DIALOGUE(a_client_has_ten_seconds_to_log_in),
		DIALOGUE(a_login_may_wait_for_the_node_for_a_minute),
		DIALOGUE(a_client_that_reads_nothing_for_ten_seconds_is_closed),
		DIALOGUE(connections_are_limited_for_each_address_and_for_the_node),
		DIALOGUE(silent_connections_displace_only_those_of_their_own_address),
		DIALOGUE(begun_logins_do_not_displace_a_newcomer_of_their_address),
		DIALOGUE(the_subscriptions_of_a_connection_are_limited),
		DIALOGUE(unfinished_messages_close_the_connection_with_the_most_memory),
		DIALOGUE(clients_that_do_not_read_give_way_to_a_larger_one),
		DIALOGUE(a_frozen_reader_gives_way_to_a_larger_one_that_has_just_stalled),
		DIALOGUE(a_refusal_names_the_limit_that_lowers_the_connections),
		DIALOGUE(the_input_of_a_client_that_does_not_read_stays_unread),
		DIALOGUE(a_lame_duck_closes_a_connection_when_its_messages_are_acked),
		DIALOGUE(a_lame_duck_closes_the_remaining_connections_after_three_seconds),
		DIALOGUE(a_lame_duck_waits_until_a_publisher_has_read_the_announcement),
		DIALOGUE(a_client_is_closed_in_place_of_its_third_ping),
		DIALOGUE(a_stall_of_the_node_is_not_the_silence_of_a_client),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
