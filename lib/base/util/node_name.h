/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The text by which log lines, errors and tables refer to a node.
 *
 * Most code knows a node only by its 64-bit id, but operators know it by its name. This module
 * keeps one table of names for the whole process, in the same way as log.h keeps the log levels.
 * The table affects only text for people, so a sans-I/O library may use it.
 *
 * An id is written in lower-case hexadecimal without padding, as `etcdctl member list` prints it.
 * Stored keys and records keep their decimal ids and do not use this module.
 *
 * Any thread may call these functions. The functions take a mutex, so they must not be called on
 * the fast path.
 */

#include <inttypes.h>
#include <stdint.h>

/** The printf conversion for a node id. */
#define RP_PRI_NODE PRIx64
/** Size of the longest name that the table keeps, with its terminating NUL. */
#define RP_NODE_NAME_BYTES 128
/** Size of a buffer for rp_node_text(): a name, and an id in parentheses. */
#define RP_NODE_TEXT_BYTES (RP_NODE_NAME_BYTES + 19)

/**
 * Records the name of a node. When the table is full, the new entry replaces the oldest one.
 *
 * @param node The node's id. The id 0 means "no node" and is ignored.
 * @param name The node's name, which is copied and cut to RP_NODE_NAME_BYTES. May be empty.
 */
void rp_node_name_set(uint64_t node, const char *name);

/** Notes that a node has left the cluster. A full table drops the names of such nodes first. */
void rp_node_name_retire(uint64_t node);

/**
 * Writes the name of a node, or the node's id if no name is known. Tables use this short form.
 *
 * @param text The buffer to fill.
 * @param node The node's id.
 * @return `text`.
 */
const char *rp_node_name(char text[RP_NODE_TEXT_BYTES], uint64_t node);

/**
 * Writes "NAME (ID)", or only the id if no name is known. Log lines and errors use this form.
 *
 * @param text The buffer to fill.
 * @param node The node's id.
 * @return `text`.
 */
const char *rp_node_text(char text[RP_NODE_TEXT_BYTES], uint64_t node);

/** Calls rp_node_name() with a buffer that lives until the enclosing block ends. */
#define RP_NODE_NAME(node) rp_node_name((char[RP_NODE_TEXT_BYTES]){0}, node)
/** Calls rp_node_text() with a buffer that lives until the enclosing block ends. */
#define RP_NODE_TEXT(node) rp_node_text((char[RP_NODE_TEXT_BYTES]){0}, node)
