/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The configuration of a node. struct rp_conf has one field for each option in options.def, and
 * docs/reference/configuration.md describes the options for operators.
 *
 *   1. rp_conf_load() reads the defaults, the file and the flags.
 *   2. rp_conf_report_print() prints errors and warnings. Exit if report.exit_code is not 0.
 *   3. report.request says whether to run the node or only to print something.
 *   4. rp_conf_resolve() in plan.h replaces each `auto` with a value that suits the host.
 *   5. On SIGHUP, rp_conf_reload() produces a new configuration that replaces the old one.
 *
 * An option's path is its name as in the file, such as `links.per_peer` or `ports[0].mtu`. A
 * configuration owns its strings until rp_conf_free(). The library has no global state, so any
 * thread may work on a configuration of its own. The parsers at the end of this file cannot fail on
 * a value of a configuration that loaded without errors.
 */

#include <stdbool.h>
#include <stdint.h>
#include <stdio.h>

#include <base/util/log.h>
#include <base/util/units.h>
#include <catalog/policy.h>

/** The exit statuses of ringpostd. */
enum rp_exit {
	/** A clean stop, or a successful --help or similar flag. */
	RP_EXIT_OK = 0,
	/** A flag is unknown, or its value is missing or invalid. */
	RP_EXIT_USAGE = 2,
	/** A listener or a signal handler could not be set up. */
	RP_EXIT_LISTEN = 10,
	/** The configuration is invalid. */
	RP_EXIT_CONF = 11,
	/** The node failed while it was serving. */
	RP_EXIT_SERVE = 12,
	/** The secret, a certificate, a UUID or data_dir could not be loaded. */
	RP_EXIT_START = 13,
	/** The host lacks hugepages, CPUs or memory. */
	RP_EXIT_HOST = 14,
	/** A DPDK port could not be opened. */
	RP_EXIT_PORT = 15,
	/** The node stopped with messages that no other node took. */
	RP_EXIT_MESSAGES_LOST = 16,
	/** This release does not support the version of the cluster or of data_dir. */
	RP_EXIT_VERSION = 17,
};

/**
 * The values of the enumerated options, as X(enumerator, spelling in the file). types.def turns
 * each list into an enum whose first value is 0.
 */
#define RP_CONF_TRI_NAMES(X) X(TRI_AUTO, "auto") X(TRI_ON, "on") X(TRI_OFF, "off")
#define RP_CONF_IDLE_NAMES(X) X(IDLE_AUTO, "auto") X(IDLE_POLL, "poll") X(IDLE_ADAPTIVE, "adaptive")
#define RP_CONF_OFFLOAD_NAMES(X) X(OFFLOAD_AUTO, "auto") X(OFFLOAD_HW, "hw") X(OFFLOAD_SW, "sw")
#define RP_CONF_BOND_NAMES(X) X(BOND_ACTIVE_BACKUP, "active-backup") X(BOND_LACP, "lacp")
#define RP_CONF_TRANSPORT_NAMES(X) \
	X(TRANSPORT_AUTO, "auto") X(TRANSPORT_TCP, "tcp") X(TRANSPORT_KTCP, "ktcp")
#define RP_CONF_CONGESTION_NAMES(X) \
	X(CONGESTION_DCTCP, "dctcp") X(CONGESTION_CUBIC, "cubic") X(CONGESTION_RENO, "reno")
#define RP_CONF_ROUTE_CONGESTION_NAMES(X)  \
	X(ROUTE_CONGESTION_AUTO, "auto")   \
	X(ROUTE_CONGESTION_DCTCP, "dctcp") \
	X(ROUTE_CONGESTION_CUBIC, "cubic") X(ROUTE_CONGESTION_RENO, "reno")
#define RP_CONF_ROUTE_ECN_NAMES(X) \
	X(ROUTE_ECN_AUTO, "auto")  \
	X(ROUTE_ECN_OFF, "off")    \
	X(ROUTE_ECN_ACCEPT, "accept") X(ROUTE_ECN_ASK, "ask") X(ROUTE_ECN_INSIST, "insist")
#define RP_CONF_COOKIES_NAMES(X) \
	X(COOKIES_AUTO, "auto") X(COOKIES_OFF, "off") X(COOKIES_ALWAYS, "always")
#define RP_CONF_TOKEN_NAMES(X) \
	X(TOKEN_SIMPLE, "simple") X(TOKEN_JWT_HS256, "jwt-hs256") X(TOKEN_JWT_RS256, "jwt-rs256")
#define RP_CONF_LOG_FORMAT_NAMES(X) X(LOG_FORMAT_TEXT, "text") X(LOG_FORMAT_JSON, "json")

#define RP_CONF_ENUM_VALUE(upper, text) RP_CONF_##upper,
#define RP_ENUM(type, tag, names) enum rp_conf_##tag{names(RP_CONF_ENUM_VALUE)};
#include <node/conf/types.def>
#undef RP_CONF_ENUM_VALUE

/** The value of a numeric option that is set to `auto` and has not been resolved yet. */
#define RP_CONF_AUTO_U32 UINT32_MAX
#define RP_CONF_AUTO_U64 UINT64_MAX

/** The node raises a shorter watch_progress_notify_interval to this value, as etcd does. */
#define RP_CONF_PROGRESS_MIN_NS (100 * RP_NS_PER_MS)

/** The bound on the patterns of nats.as_workqueue together, each with a terminator. */
#define RP_CONF_NATS_PATTERNS_BYTES 4096

/** The value of an option that is a list of strings. */
struct rp_conf_list {
	const char **items;
	unsigned count;
};

/* Defines rp_conf_ctype_<TYPE>, the C type of each option type. */
#define RP_TYPE(type, ctype, ...) typedef ctype rp_conf_ctype_##type;
#define RP_ENUM(type, tag, names) typedef enum rp_conf_##tag rp_conf_ctype_##type;
#include <node/conf/types.def>

/* Defines the structs of list items: rp_conf_port, rp_conf_route and rp_conf_policy. */
#define RP_ITEM_BEGIN(item) struct rp_conf_##item {
#define RP_ITEM(item, name, type, ...) rp_conf_ctype_##type name;
#define RP_ITEM_END(item) \
	}                 \
	;
#include <node/conf/options.def>

/** The private storage of a configuration: its strings and the origin of each value. */
struct rp_conf_memory;

/**
 * A whole configuration. Top-level options are fields (`conf->name`), sections are nested structs
 * (`conf->links.per_peer`), and lists are arrays with a count (`conf->ports[i].mtu`,
 * `conf->ports_count`). No string is NULL.
 */
struct rp_conf {
#define RP_TOP(name, type, ...) rp_conf_ctype_##type name;
#define RP_SECTION_BEGIN(section, help) struct rp_conf_##section {
#define RP_CONF_OPTION(section, name, type, ...) rp_conf_ctype_##type name;
#define RP_LIST(section, name, item, bound, help) \
	struct rp_conf_##item name[bound];        \
	unsigned name##_count;
#define RP_SECTION_END(section) \
	}                       \
	section;
#include <node/conf/options.def>
	struct rp_conf_memory *memory;
};

/** The action that the command line selects. */
enum rp_conf_request {
	RP_CONF_RUN,
	/** --check-config: print the report and exit with its status. */
	RP_CONF_CHECK,
	/** --dump-config: call rp_conf_dump(). */
	RP_CONF_DUMP,
	/** --dry-run: print the host plan (plan.h). */
	RP_CONF_DRY_RUN,
	RP_CONF_VERSION,
	RP_CONF_HELP,
	RP_CONF_HELP_ALL,
};

enum rp_conf_severity { RP_CONF_WARNING, RP_CONF_ERROR };

/** An error or warning. No string is NULL. */
struct rp_conf_message {
	enum rp_conf_severity severity;
	/** The file name, "flag", or "" if the message has no single source. */
	char *origin;
	/** The position in the file, counted from 1; 0 if there is no position. */
	unsigned line, column;
	/** The path of the option, or "". */
	char *path;
	/** The cause and the remedy. */
	char *text;
};

/** The result of loading a configuration. */
struct rp_conf_report {
	enum rp_conf_request request;
	/** An enum rp_exit; RP_EXIT_OK if there is no error. */
	int exit_code;
	struct rp_conf_message *messages;
	unsigned count, errors, warnings;
};

/**
 * Loads a configuration from the defaults, the file and the flags, in that order, and validates it.
 * The file is the one that --config names, or else config.yml in the working directory. A missing
 * config.yml is an error only if named. The report lists all errors, not only the first.
 *
 * @param argc, argv The arguments of main().
 * @param conf Receives the configuration. Call rp_conf_free() even after a failure.
 * @param report Receives errors and warnings. Call rp_conf_report_free() even after a failure.
 * @return 0, -EINVAL if the report has an error, or -ENOMEM.
 */
int rp_conf_load(int argc, char *const argv[], struct rp_conf *conf, struct rp_conf_report *report);

/** The arguments of main(), which a reload parses again. */
struct rp_conf_source {
	int argc;
	/** NULL if the configuration cannot be reloaded. */
	char *const *argv;
	/** The node runs inside another program, so the NATS listener is off by default. */
	bool embedded;
};

/** Loads a configuration as rp_conf_load() does, with the defaults that suit `source`. */
int rp_conf_load_source(
	const struct rp_conf_source *source, struct rp_conf *conf, struct rp_conf_report *report);

/**
 * Loads a configuration as rp_conf_load() does, but reads the YAML from memory.
 *
 * @param file The file name to use in messages.
 * @param text, length The YAML text, which need not be NUL-terminated.
 * @return As for rp_conf_load().
 */
int rp_conf_load_text(const char *file, const void *text, size_t length, int argc,
	char *const argv[], struct rp_conf *conf, struct rp_conf_report *report);

/**
 * Reports the ETCD_* variables that would configure etcd, because Ringpost does not read them. A
 * variable that restricts access, such as ETCD_CLIENT_CERT_AUTH, is an error. Any other is a
 * warning.
 *
 * @param environment NAME=value strings, ending with NULL.
 * @param report The report of an earlier rp_conf_load(), to which the messages are added.
 */
void rp_conf_check_environment(char *const environment[], struct rp_conf_report *report);

/** Returns the path of the file that `conf` was read from, or NULL. `conf` owns the string. */
const char *rp_conf_file(const struct rp_conf *conf);

/** Frees all strings of a configuration and zeroes it. A zeroed configuration is allowed. */
void rp_conf_free(struct rp_conf *conf);

/** Frees the messages of a report, and zeroes the struct so that the report can be used again. */
void rp_conf_report_free(struct rp_conf_report *report);

/**
 * Adds an error that the caller found, such as an unreadable file that an option names.
 *
 * @param path The path of the option; copied.
 * @param text The cause and the remedy; copied.
 */
void rp_conf_report_error(struct rp_conf_report *report, const char *path, const char *text);

/**
 * Adds an error that stops a start.
 *
 * @param exit_code Becomes the report's exit code, unless the report has an earlier error.
 * @param text The option, the cause and the remedy; copied.
 */
void rp_conf_report_failure(
	struct rp_conf_report *report, enum rp_exit exit_code, const char *text);

/** Adds a warning that the caller found. `text` is copied. */
void rp_conf_report_warning(struct rp_conf_report *report, const char *text);

/**
 * Formats a message as "file:line:column: severity: path: text", without a newline.
 *
 * @return The length of the whole text, as for snprintf().
 */
int rp_conf_message_format(const struct rp_conf_message *message, char *text, size_t size);

/**
 * Prints the messages of a report to `out`, one per line. If the report has counted more messages
 * than it stores, a last line gives the number of omitted messages.
 */
void rp_conf_report_print(const struct rp_conf_report *report, FILE *out);

/**
 * Prints the whole configuration as YAML that loads to the same values. A comment after each value
 * gives the value's origin.
 *
 * @param hides Whether to replace the values that may contain a password.
 */
void rp_conf_dump(const struct rp_conf *conf, FILE *out, bool hides);

/** Prints the text of `ringpostd --help`: the usage and the most common options. */
void rp_conf_help(FILE *out);

/** Prints the text of `ringpostd --help-all`: the usage, every option and the exit statuses. */
void rp_conf_help_all(FILE *out);

/**
 * Prints the reference of all configuration options to `out` as Markdown. The output is the page
 * docs/reference/configuration.md.
 */
void rp_conf_help_markdown(FILE *out);

/**
 * Prints the manual page ringpostd(8) to `out` in scdoc format, with all flags, options and exit
 * statuses.
 */
void rp_conf_help_man(FILE *out);

/** An option whose value differs between the running and the reloaded configuration. */
struct rp_conf_change {
	char *path;
	/**
	 * The old and the new value as YAML, or "(hidden)" for a value that may contain a password.
	 */
	char *was, *is;
	/** The change requires a restart, so the old value stays in use. */
	bool fixed;
};

/** The differences that a reload found. */
struct rp_conf_changes {
	struct rp_conf_change *items;
	unsigned count;
	/** The numbers of options that changed, that require a restart, and that are unchanged. */
	unsigned live, fixed, same;
};

/**
 * Loads the configuration again for a running node. Options that cannot change at run time are
 * reset to their running values, and the resulting combination is validated again. The caller must
 * free `next`, `report` and `changes` even after a failure.
 *
 * @param running The configuration in use.
 * @param next Receives the configuration to switch to; unusable after a failure.
 * @param changes Receives the options that differ.
 * @return 0; -EINVAL if the report has an error, which includes a configuration file that has
 *   disappeared; or -ENOMEM.
 */
int rp_conf_reload(const struct rp_conf *running, const struct rp_conf_source *source,
	struct rp_conf *next, struct rp_conf_report *report, struct rp_conf_changes *changes);

/** Frees the entries of a list of changes and zeroes the list. */
void rp_conf_changes_free(struct rp_conf_changes *changes);

/**
 * Records a change to a reloadable option whose value is the same but whose file has new contents.
 * The strings are copied.
 */
void rp_conf_changes_note(
	struct rp_conf_changes *changes, const char *path, const char *was, const char *is);

/**
 * Resets each option of `next` that differs from `running` and requires a restart. rp_conf_reload()
 * calls this function.
 *
 * @param changes Receives all differences; may be NULL.
 * @return The number of options that were reset.
 */
unsigned rp_conf_keep_fixed(
	const struct rp_conf *running, struct rp_conf *next, struct rp_conf_changes *changes);

/**
 * Parses a UUID of 32 hexadecimal digits, with or without hyphens.
 *
 * @return 0 or -EINVAL.
 */
int rp_conf_uuid_parse(const char *text, uint8_t uuid[RP_UUID_BYTES]);

/** Derives the 64-bit node or cluster id from a UUID: the XOR of the two big-endian halves. */
uint64_t rp_conf_uuid_id(const uint8_t uuid[RP_UUID_BYTES]);

/**
 * Parses `text` as a UUID, or makes a version 4 UUID if `text` is empty or invalid.
 *
 * @param random 16 random bytes for the version 4 UUID.
 * @return True if the UUID is random.
 */
bool rp_conf_uuid_or_random(
	const char *text, const uint8_t random[RP_UUID_BYTES], uint8_t uuid[RP_UUID_BYTES]);

/** Formats a UUID as 36 lower-case characters with hyphens, followed by a NUL. */
void rp_conf_uuid_format(const uint8_t uuid[RP_UUID_BYTES], char text[37]);

/** The limits on the length of the cluster secret. */
#define RP_CONF_SECRET_BYTES_MIN 32
#define RP_CONF_SECRET_BYTES_MAX 256

/**
 * Reads the cluster secret from a regular file with a safe mode (secret_file.h). Trailing line ends
 * are removed. The call blocks.
 *
 * @param secret Receives the secret. The caller wipes the buffer after use.
 * @return The length in bytes, or -EINVAL with the cause and the remedy in `why`.
 */
int rp_conf_secret_read(
	const char *path, uint8_t secret[RP_CONF_SECRET_BYTES_MAX], char *why, size_t why_size);

/** The longest password. bcrypt ignores further bytes. */
#define RP_CONF_PASSWORD_BYTES_MAX 72

/**
 * Reads a password from a regular file with a safe mode (secret_file.h). The call blocks.
 *
 * @param password Receives the NUL-terminated text without trailing line ends. The caller wipes the
 *   buffer after use.
 * @return 0, or -EINVAL with the cause and the remedy in `why`.
 */
int rp_conf_password_read(const char *path, char password[RP_CONF_PASSWORD_BYTES_MAX + 1],
	char *why, size_t why_size);

/** Returns true if at least one URL in listen_client_urls is https. */
bool rp_conf_has_https_client_url(const struct rp_conf *conf);

/** The longest host in nats.advertise, which has to fit into the node's record. */
#define RP_CONF_NATS_HOST_BYTES_MAX 118

/** Stands for kernel sockets in place of the index of a DPDK port. */
#define RP_CONF_KERNEL (-1)

/** Counts the addresses in nats.listen that belong to a port, or to RP_CONF_KERNEL. */
unsigned rp_conf_nats_addresses_on(const struct rp_conf *conf, int port);

/** Returns the number of idle NATS clients that fit into half of nats.memory_bytes. */
uint64_t rp_conf_nats_clients_in_memory(const struct rp_conf *conf);

/**
 * Refuses the options of the modules (lib/modules) that the program lacks.
 *
 * @param has_module Returns true if the program has the module with this name.
 * @param report Receives an error for each such option that the file or a flag has set.
 */
void rp_conf_check_modules(const struct rp_conf *conf, bool (*has_module)(const char *name),
	struct rp_conf_report *report);

/** The error of a node whose authentication is off although auth.allow_unauthenticated is false. */
#define RP_CONF_TEXT_OPEN \
	"authentication is off, so everybody who reaches this node could use all its keys and queues; set auth.required and auth.root_password_file, or pass --auth-allow-unauthenticated for an open node"

/** Returns true if the node may serve only if its data has authentication enabled. */
bool rp_conf_needs_stored_auth(const struct rp_conf *conf);

/** Returns true if neither the file nor a flag has set data_dir. */
bool rp_conf_data_dir_is_default(const struct rp_conf *conf);

/** Returns true if neither the file nor a flag has set nats.listen. */
bool rp_conf_nats_is_default(const struct rp_conf *conf);

/**
 * Empties nats.listen after the node has failed to bind the default address. A reload does not
 * report the default as a change afterwards.
 */
void rp_conf_nats_withdraw(struct rp_conf *conf);

/** A parsed URL of a listener or a peer. */
struct rp_conf_endpoint {
	/** A host name, an IP address without brackets, or the path of a unix socket. */
	char host[256];
	/** 0 for a unix socket. */
	uint16_t port;
	/** The scheme is https. */
	bool tls;
	bool is_unix;
};

#define RP_CONF_ENDPOINTS_MAX 8

/** The addresses of an option that takes several. */
struct rp_conf_endpoints {
	unsigned count;
	struct rp_conf_endpoint items[RP_CONF_ENDPOINTS_MAX];
};

/**
 * Parses addresses that are separated by commas. An empty text has none.
 *
 * @return 0, or -EINVAL if an address is invalid or lacks its port, or if there are too many.
 */
int rp_conf_endpoints_parse(const char *text, struct rp_conf_endpoints *out);

/** Returns the index of the DPDK port that has the address of `e`, or RP_CONF_KERNEL. */
int rp_conf_endpoint_port(const struct rp_conf *conf, const struct rp_conf_endpoint *e);

/**
 * Parses [http://|https://]host[:port], [IPv6 address]:port or unix:///path.
 *
 * @param port_default The port to use if the text has none.
 * @return 0 or -EINVAL.
 */
int rp_conf_endpoint_parse(const char *text, uint16_t port_default, struct rp_conf_endpoint *e);

/**
 * Formats an endpoint as host:port, with brackets around an IPv6 address, or as unix://path.
 *
 * @return The length of the whole text, as for snprintf().
 */
int rp_conf_endpoint_format(const struct rp_conf_endpoint *e, char *text, size_t size);

/**
 * Returns true if the host is 0.0.0.0 or ::, in any spelling. Returns false for a unix socket and
 * for a host name, which is not resolved.
 */
bool rp_conf_endpoint_is_wildcard(const struct rp_conf_endpoint *e);

/** Returns true if the host is localhost, ::1 or in 127.0.0.0/8. Names are not resolved. */
bool rp_conf_endpoint_is_loopback(const struct rp_conf_endpoint *e);

/** Size of the buffer that holds advertise_client_urls as one comma-separated string. */
#define RP_CONF_ADVERTISE_BYTES_MAX 256u
/**
 * Returns true if two endpoints have the same host and port. localhost, 127.0.0.1 and ::1 count as
 * the same host. Names are not resolved.
 */
bool rp_conf_endpoint_equal(const struct rp_conf_endpoint *a, const struct rp_conf_endpoint *b);

/** The port of a peer URL that names none, and the size of a member's comma-separated peer URLs. */
#define RP_CONF_PEER_PORT 2380
#define RP_CONF_MEMBER_URLS_BYTES 512

/** The members that the configuration of a node with data_dir names. */
struct rp_conf_members {
	unsigned count, own; /**< `own` is the position of this node */
	bool lacks_own_host; /**< the own URL has a placeholder until rp_conf_set_edge_host() */
	struct {
		char name[128], urls[RP_CONF_MEMBER_URLS_BYTES];
	} at[32];
};

/**
 * Reads initial_cluster. Without that option, this node is the only member. An edge node
 * need not be listed.
 *
 * @return NULL, or a static description of the mistake, which the checks of the
 *   configuration report.
 */
const char *rp_conf_members(const struct rp_conf *conf, struct rp_conf_members *members);

/** Copies the IP address for the peer URL of an edge node whose options give no address. */
void rp_conf_set_edge_host(struct rp_conf *conf, const char *host);

/** Parses the first of a member's comma-separated peer URLs. Returns 0 or -EINVAL. */
int rp_conf_member_endpoint(const char *urls, struct rp_conf_endpoint *e);

/** Describes the listener number `i` for other members. Returns false if there are only `i`. */
bool rp_conf_peer_listener(const struct rp_conf *conf, unsigned i, struct rp_conf_endpoint *e);

/** Returns true if the node can have peers, in either mode. */
bool rp_conf_is_clustered(const struct rp_conf *conf);

/**
 * Lists the peers to dial: initial_advertise_peer_urls without duplicates and without this node's
 * own listeners.
 *
 * @param peers An array of `max` entries to fill.
 * @return The number of entries written.
 */
unsigned rp_conf_peers(const struct rp_conf *conf, struct rp_conf_endpoint *peers, unsigned max);

/**
 * Checks that the node can dial a peer with the protection that the configuration promises.
 *
 * @return NULL if the node can; otherwise a static string with the cause and the remedy.
 */
const char *rp_conf_peer_fault(const struct rp_conf *conf, const struct rp_conf_endpoint *peer);

/** Returns true if an option names an https URL for this node as a peer, or for another peer. */
bool rp_conf_has_https_peers(const struct rp_conf *conf);

/**
 * Parses a CPU list such as "1-3,5", keeping the order in which the CPUs are written.
 *
 * @param cpus An array of `max` entries to fill.
 * @return The number of CPUs, or -EINVAL if the list is invalid or has more than `max` CPUs.
 */
int rp_conf_cpus_parse(const char *text, unsigned *cpus, unsigned max);

/**
 * Parses "10.0.0.1/24" into an address in network byte order and a prefix length.
 *
 * @return 0 or -EINVAL.
 */
int rp_conf_ip4net_parse(const char *text, uint8_t address[4], uint8_t *prefix_bits);

/**
 * Parses "fd00::1/64" into an address in network byte order and a prefix length.
 *
 * @return 0 or -EINVAL.
 */
int rp_conf_ip6net_parse(const char *text, uint8_t address[16], uint8_t *prefix_bits);

/**
 * Parses an IPv4 or IPv6 address.
 *
 * @param address Receives the address; an IPv4 address fills the first four bytes.
 * @param six Set to true for IPv6.
 * @return 0 or -EINVAL.
 */
int rp_conf_ip_parse(const char *text, uint8_t address[16], bool *six);

/**
 * Parses an IPv4 or IPv6 address with a prefix length. `address` and `six` are as for
 * rp_conf_ip_parse().
 *
 * @return 0 or -EINVAL.
 */
int rp_conf_ipnet_parse(const char *text, uint8_t address[16], bool *six, uint8_t *prefix_bits);

/**
 * Parses a static neighbour such as "10.0.0.9=02:00:00:00:00:09". `address` and `six` are as for
 * rp_conf_ip_parse().
 *
 * @return 0 or -EINVAL.
 */
int rp_conf_neighbour_parse(const char *text, uint8_t address[16], bool *six, uint8_t mac[6]);

/** Parses true, yes, on, false, no or off, in any case. Returns false for any other text. */
bool rp_conf_bool_parse(const char *text, bool *value);

/**
 * Parses one entry of log_levels, of the form "component=level".
 *
 * @return 0, or -EINVAL if the component or the level is unknown.
 */
int rp_conf_level_parse(
	const char *text, enum rp_log_component *component, enum rp_log_level *level);

/**
 * Returns the level of a log component: the last matching entry of log_levels, or else log_level.
 */
enum rp_log_level rp_conf_level_of(const struct rp_conf *conf, enum rp_log_component component);

/**
 * Applies the options log_level and log_levels to the log. The levels are global, so the change
 * affects every thread of the process.
 */
void rp_conf_levels_use(const struct rp_conf *conf);
