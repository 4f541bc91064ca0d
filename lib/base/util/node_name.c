/* SPDX-License-Identifier: Apache-2.0 */

/* The process-wide table of node names; see node_name.h. */

#include <pthread.h>
#include <stdbool.h>
#include <stdio.h>

#include <base/util/node_name.h>
#include <base/util/units.h>

/** The table has space for a full cluster and for as many nodes that have left the cluster. */
#define ENTRIES_MAX (2 * RP_PEERS_MAX)

struct entry {
	uint64_t node; /**< 0 in an unused entry */
	char name[RP_NODE_NAME_BYTES];
	bool is_member;
};

static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;
static struct entry entries[ENTRIES_MAX];
/** Index of the entry that the next new node overwrites. */
static unsigned next_entry;

/* Returns the entry of a node, or NULL. The caller holds the lock. */
static struct entry *entry_find(uint64_t node)
{
	for (unsigned i = 0; i < ENTRIES_MAX && entries[i].node != 0; i++)
		if (entries[i].node == node)
			return &entries[i];
	return NULL;
}

/* Returns the entry for a new node, sparing members if possible. The caller holds the lock. */
static struct entry *entry_take(void)
{
	struct entry *e;

	for (unsigned i = 0; i < ENTRIES_MAX && entries[next_entry].is_member; i++)
		next_entry = (next_entry + 1) % ENTRIES_MAX;
	e = &entries[next_entry];
	next_entry = (next_entry + 1) % ENTRIES_MAX;
	return e;
}

void rp_node_name_retire(uint64_t node)
{
	struct entry *e;

	pthread_mutex_lock(&lock);
	e = entry_find(node);
	if (e)
		e->is_member = false;
	pthread_mutex_unlock(&lock);
}

void rp_node_name_set(uint64_t node, const char *name)
{
	struct entry *e;

	if (node == 0)
		return;
	pthread_mutex_lock(&lock);
	e = entry_find(node);
	if (!e)
		e = entry_take();
	e->node = node;
	e->is_member = true;
	snprintf(e->name, sizeof(e->name), "%s", name);
	pthread_mutex_unlock(&lock);
}

static const char *node_format(char text[RP_NODE_TEXT_BYTES], uint64_t node, bool with_id)
{
	const struct entry *e;

	pthread_mutex_lock(&lock);
	e = entry_find(node);
	if (!e || e->name[0] == '\0')
		snprintf(text, RP_NODE_TEXT_BYTES, "%" RP_PRI_NODE, node);
	else if (with_id)
		snprintf(text, RP_NODE_TEXT_BYTES, "%s (%" RP_PRI_NODE ")", e->name, node);
	else
		snprintf(text, RP_NODE_TEXT_BYTES, "%s", e->name);
	pthread_mutex_unlock(&lock);
	return text;
}

const char *rp_node_name(char text[RP_NODE_TEXT_BYTES], uint64_t node)
{
	return node_format(text, node, false);
}

const char *rp_node_text(char text[RP_NODE_TEXT_BYTES], uint64_t node)
{
	return node_format(text, node, true);
}
