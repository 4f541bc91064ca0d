/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The interfaces between the files of lib/node/conf: options.def as run-time tables (table.c),
 * access to fields (memory.c), values by type (value.c), messages (report.c), and the loader
 * (load.c) with its two readers (yaml.c and flags.c).
 *
 * Any thread may call these functions on a configuration of its own.
 */

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>

#include <node/conf/conf.h>

/** The option types of types.def. */
enum conf_type {
#define RP_TYPE(type, ...) CONF_T_##type,
#define RP_ENUM(type, tag, names) CONF_T_##type,
#include <node/conf/types.def>
	CONF_T_COUNT,
};

#define CONF_FILE_BYTES_MAX (1u << 20)

/** How a value is written; see types.def. */
enum conf_shape { CONF_ONE, CONF_JOINED, CONF_SPLIT, CONF_WHOLE };

/** The properties of an option type. */
struct conf_type_info {
	enum conf_shape shape;
	/** The phrase that describes a valid value in errors and in the help. */
	const char *expected;
	/** The spellings of an enumerated type; NULL for other types. */
	const char *const *choices;
	unsigned choices_count;
};

/** Whether an option requires a restart (FIXED) or is applied by a reload (LIVE). */
enum conf_change { CONF_FIXED, CONF_LIVE };

/** Whether an option describes a deployment, or has a default that suits nearly everyone. */
enum conf_use { CONF_OPERATOR, CONF_TUNING };

enum conf_kind { CONF_OPTION, CONF_SECTION, CONF_LIST };

/** A line of options.def: an option, a section or a list. */
struct conf_entry {
	enum conf_kind kind;
	/**
	 * The enclosing section, or "" at the top level. For an option of a list item, the item's
	 * type name.
	 */
	const char *section;
	/** `text` is the default value as a user would write it. */
	const char *name, *unit, *text, *help;
	enum conf_type type;
	uint64_t min, max;
	enum conf_change change;
	enum conf_use use;
	/**
	 * The offset of the field in struct rp_conf, or in the item's struct for an option of a
	 * list item.
	 */
	size_t offset;
	/** Lists only: the item's type name. `bound` is the maximum number of items. */
	const char *item;
	unsigned bound;
	size_t count_offset, item_size;
};

/** The options, sections and lists in the order of options.def, and the options of list items. */
extern const struct conf_entry conf_entries[];
extern const unsigned conf_entries_count;
extern const struct conf_entry conf_item_entries[];
extern const unsigned conf_item_entries_count;

/** Returns the properties of an option type. */
const struct conf_type_info *conf_type_info(enum conf_type type);

/** Returns true if the option's field is a struct rp_conf_list. */
static inline bool conf_is_list(const struct conf_entry *e)
{
	enum conf_shape shape = conf_type_info(e->type)->shape;

	return shape == CONF_SPLIT || shape == CONF_WHOLE;
}

/**
 * Finds an option, section or list by name. Hyphens and underscores are equivalent.
 *
 * @param section The section's name, or "" for the top level.
 * @return The entry, or NULL.
 */
const struct conf_entry *conf_find(const char *section, const char *name);

/**
 * Finds an option of the list item type `item`, such as "port".
 *
 * @return The entry, or NULL.
 */
const struct conf_entry *conf_item_find(const char *item, const char *name);

/** Compares two names. Hyphens and underscores are equivalent, because etcd's files use hyphens. */
bool conf_name_is(const char *a, const char *b);

/** An option of etcd that Ringpost accepts and ignores. */
struct conf_other_key {
	const char *name;
	/** The Ringpost option with the same purpose, or NULL. */
	const char *instead;
};

/**
 * Finds an ignored etcd option by name (etcd_options.def).
 *
 * @return The option, or NULL if etcd has no such option.
 */
const struct conf_other_key *conf_other_find(const char *name);

/**
 * Suggests a replacement for an unknown name: the most similar name in the section, or else the
 * path of an option with that exact name in another section.
 *
 * @param is_item True if `section` is a list item's type name.
 * @param text Receives the suggestion, or "" if there is none.
 */
void conf_nearest(const char *section, bool is_item, const char *name, char *text, size_t size);

/** The warning about force_new_cluster in a file or in the environment. */
#define CONF_TEXT_FORCE_IS_COMMAND \
	"ignored, because forcing a new cluster is a one-time command; remove this setting, start the surviving nodes, and run `ringpostctl force-new-cluster SURVIVOR... --accept-loss`"

/** The source of a value. */
enum conf_origin_kind { CONF_FROM_DEFAULT, CONF_FROM_FILE, CONF_FROM_FLAG };

/** Where the value of an option came from. */
struct conf_origin {
	enum conf_origin_kind kind;
	/** A --default-* flag has replaced the built-in default. */
	bool has_default_flag;
	/** The value was `auto`, and rp_conf_resolve() replaced it. */
	bool resolved;
	/** The default was replaced by a value that follows the cgroup's memory limit. */
	bool derived;
	/** The node could not use the default value, and runs with an empty value instead. */
	bool withdrawn;
	/** An invalid value has been reported, so later checks skip the option. */
	bool bad;
	/** The position in the file. A default in a list item has the position of the item. */
	unsigned line, column;
};

/** The header of one allocation that belongs to a configuration. */
struct conf_block {
	struct conf_block *next;
};

/** The facts from the node's start on which the budgets depend; see budget.h. */
struct conf_fit {
	uint64_t limit_bytes; /**< The cgroup's memory limit, or 0. */
	uint64_t host_bytes;  /**< The host's memory, or 0 if that is unknown. */
	/** The lower of `ulimit -d` and `-v`, or 0. */
	uint64_t process_limit_bytes;
	uint64_t fixed_bytes; /**< The terms of the formula that are not budgets. */
	uint64_t level;	      /**< The level of the derived budgets; see budget.c. */
	unsigned shards;
};

/** The storage behind a struct rp_conf. */
struct rp_conf_memory {
	/** All strings and string arrays. */
	struct conf_block *blocks;
	bool out_of_memory;
	/** The name of the file that was read, or NULL. */
	char *file;
	/** The origin of each value; see conf_origin(). */
	struct conf_origin *origins;
	struct conf_fit fit;
	/** The argument of rp_conf_set_edge_host(), or "". */
	char edge_host[64];
};

/**
 * Allocates empty storage for a configuration.
 *
 * @return The storage, which rp_conf_free() releases, or NULL if memory is short.
 */
struct rp_conf_memory *conf_memory_new(void);

/**
 * Copies `length` bytes into the configuration's storage and appends a NUL.
 *
 * @return The copy. If memory is short, the function sets out_of_memory and returns "".
 */
const char *conf_text_copy(struct rp_conf_memory *m, const char *text, size_t length);

/**
 * Allocates an array of `count` string pointers in the configuration's storage.
 *
 * @return The array, or NULL if `count` is 0 or memory is short. A shortage sets out_of_memory.
 */
const char **conf_items_new(struct rp_conf_memory *m, unsigned count);

/** Identifies one value of a configuration. */
struct conf_at {
	const struct conf_entry *entry;
	/** The list, for an option of a list item; otherwise NULL. */
	const struct conf_entry *list;
	/** The item's index in the list. */
	unsigned index;
};

/**
 * Returns the address of the field in `conf` that holds the option `at`. The option's type
 * determines the field's C type.
 */
void *conf_field(struct rp_conf *conf, struct conf_at at);

/** Returns the same address as conf_field(), for reading. */
const void *conf_field_to_read(const struct rp_conf *conf, struct conf_at at);

/** Returns the record of where a value came from. */
struct conf_origin *conf_origin(const struct rp_conf *conf, struct conf_at at);

/**
 * Returns true for the durability of a policy that names none. The field then says `memory`, but a
 * named `memory` means something else.
 */
bool conf_is_unnamed_durability(const struct rp_conf *conf, struct conf_at at);

/** Formats the path of a value, such as "links.per_peer" or "ports[0].mtu". */
void conf_path(struct conf_at at, char *text, size_t size);

/** Returns the length of the array rp_conf_memory.origins. */
unsigned conf_origins_count(void);

/** Returns the address of the field that holds the number of items in a list. */
unsigned *conf_list_count(struct rp_conf *conf, const struct conf_entry *list);

/** Calls `visit` for each value of `conf`, in the order of options.def. */
void conf_visit(struct rp_conf *conf,
	void (*visit)(struct rp_conf *conf, struct conf_at at, void *arg), void *arg);

/**
 * Parses `text` into the field of an option that is not a list.
 *
 * @param why Receives details beyond conf_expected() after a failure, or "".
 * @return True on success. The field is unchanged after a failure.
 */
bool conf_value_parse(const struct conf_entry *e, const char *text, void *field,
	struct rp_conf_memory *m, char *why, size_t why_size);

/** Returns the value in the field of the numeric option `e`, or RP_CONF_AUTO_U64 for `auto`. */
uint64_t conf_number_load(const struct conf_entry *e, const void *field);

/** Stores a value, which must be in the option's range, in the field of the numeric option `e`. */
void conf_number_store(const struct conf_entry *e, uint64_t value, void *field);

/** Returns true if `text` is a valid entry for the list option `e`. */
bool conf_value_item_ok(const struct conf_entry *e, const char *text);

/** Prints the value in `field` as YAML, without a newline. */
void conf_value_print(const struct conf_entry *e, const void *field, FILE *out);

/** Returns true if the fields `a` and `b` of option `e` hold the same value. */
bool conf_value_equal(const struct conf_entry *e, const void *a, const void *b);

/**
 * Copies a value to another configuration. Strings are copied into that configuration's storage
 * `m`.
 */
void conf_value_copy(
	const struct conf_entry *e, void *to, const void *from, struct rp_conf_memory *m);

/**
 * Describes the valid values of an option, such as "a number from 1 to 32" or "auto, tcp or ktcp".
 */
void conf_expected(const struct conf_entry *e, char *text, size_t size);

/** Parses the name of a log level, in any case. Returns false for any other text. */
bool conf_log_level_parse(const char *text, enum rp_log_level *level);

/** Parses a string of decimal digits. Returns false for any other text and on overflow. */
bool conf_u64_parse(const char *text, uint64_t *value);

/** Returns true if `text` is well-formed UTF-8. */
bool conf_utf8_ok(const char *text);

/** Prints a string as a YAML scalar, with quotes and escapes where necessary. */
void conf_text_print_yaml(const char *text, FILE *out);

/** The source position that a message refers to. */
struct conf_place {
	/** The file name, "flag" or "". */
	const char *origin;
	unsigned line, column;
};

/** The state of one load, shared by the YAML reader and the flag parser. */
struct conf_loader {
	struct rp_conf *conf;
	struct rp_conf_report *report;
	enum conf_origin_kind kind;
	const char *file;
	/** The names of the ignored etcd options seen so far, for one combined warning. */
	char others[1024];
	struct conf_place others_place;
	bool others_seen;
};

/**
 * Adds an error or a warning to a report. The first error sets the exit code to RP_EXIT_CONF unless
 * a code is already set.
 *
 * @param path The path of the option, or "".
 */
__attribute__((format(printf, 5, 6))) void conf_report_add(struct rp_conf_report *r,
	enum rp_conf_severity severity, struct conf_place place, const char *path,
	const char *format, ...);

/** Returns the identifier of option `e` in item `index` of `list`. */
struct conf_at conf_at_item(
	const struct conf_entry *list, unsigned index, const struct conf_entry *e);

/**
 * Parses `text`, stores the value and records the value's origin. An invalid value is reported at
 * `place`.
 */
void conf_set(struct conf_loader *l, struct conf_at at, const char *text, struct conf_place place);

/**
 * Stores `count` strings as the value of a list option. A repeated flag appends to the list.
 * Invalid entries are reported at their position in `places` and skipped.
 */
void conf_set_items(struct conf_loader *l, struct conf_at at, const char *const *items,
	const struct conf_place *places, unsigned count, struct conf_place place);

/** Sets every option of item `index` of `list` to its default. */
void conf_set_item_defaults(struct conf_loader *l, const struct conf_entry *list, unsigned index);

/**
 * Appends an item with default values to a list.
 *
 * @return True, or false after reporting that the list is full.
 */
bool conf_list_add(struct conf_loader *l, const struct conf_entry *list, struct conf_place place);

/**
 * Records an etcd option that has no effect in Ringpost. One warning names all such options. An
 * option that is unsafe to ignore causes an error, unless `value` is empty or turns the option off.
 */
void conf_note_unused(struct conf_loader *l, const struct conf_other_key *key, const char *value,
	struct conf_place place);

/**
 * Checks one key of an etcd section such as client-transport-security, and reports an error if the
 * key is unsafe to ignore with this `value`.
 */
void conf_note_unused_member(struct conf_loader *l, const struct conf_other_key *section,
	const char *key, const char *value, struct conf_place place);

/** Reads a YAML document of `length` bytes into the configuration, and reports every error. */
void conf_read_yaml(struct conf_loader *l, const void *text, size_t length);

/** The flags that must be known before the file is read. */
struct conf_flags {
	enum rp_conf_request request;
	const char *file, *default_file;
};

/**
 * Makes the first pass over the command line. The pass finds --config and the action flags, and
 * reports unknown flags and missing values.
 */
void conf_flags_scan(struct conf_loader *l, int argc, char *const argv[], struct conf_flags *flags);

/**
 * Stores the options of the command line: the --default-* flags if `l->kind` is CONF_FROM_DEFAULT,
 * and otherwise the other flags.
 */
void conf_flags_apply(struct conf_loader *l, int argc, char *const argv[]);

/** Appends the entries of the flags --default-queues-policies-* to those of all other sources. */
void conf_flags_append_policies(struct conf_loader *l, int argc, char *const argv[]);

/**
 * Formats the flag of an option, such as "--links-per-peer". The flag of a list item has no index.
 */
void conf_flag_name(struct conf_at at, char *text, size_t size);

/**
 * Sets the defaults that depend on other options. Call this function once, before conf_check(). A
 * reload validates again, and must not change these values then.
 */
void conf_derive_defaults(struct rp_conf *conf, bool embedded);

/**
 * Sets limits.message_bytes, unless the operator has, to the largest size that the budgets hold
 * without growing.
 */
void conf_derive_message_bytes(struct rp_conf *conf);

/**
 * Lowers a limits.message_bytes that does not fit to max_request_bytes, with a warning.
 *
 * @param obstacle The limit that the operator has to raise.
 */
void conf_lower_message_bytes(
	struct rp_conf *conf, const char *obstacle, struct rp_conf_report *report);

/**
 * Sets each URL whose option NAME_file names a file, and reports the files that cannot be used.
 * Call this function once, before conf_check().
 */
void conf_read_url_files(struct rp_conf *conf, struct rp_conf_report *report);

/** Fits limits.message_bytes to the other options. Call this function once, before conf_check(). */
void conf_fit_message_bytes(struct rp_conf *conf, struct rp_conf_report *report);

/** Validates the relations between options, and adds errors and warnings to the report. */
void conf_check(struct rp_conf *conf, struct rp_conf_report *report);
