/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Tests a node's certificates as its peers would. Any thread may call the function, which blocks.
 */

#include <cluster/membership/node_record.h>
#include <node/conf/conf.h>

/** The remedy for a failure of control_self_handshake(). */
#define CONTROL_CERTIFICATE_REMEDY \
	"install a current certificate from the CA in tls.peer_ca_file that names this node, and is valid for both servers and clients (serverAuth and clientAuth), as each of its CAs must be"

/**
 * Makes the node's TLS handshakes with itself, in memory. The handshakes test the dates, the
 * issuer, the usage and the names of the node's certificates as a peer with the same CA would.
 *
 * @param self Supplies the addresses of the node's links. NULL omits the test of the links.
 * @param peer_url The URL at which peers dial the node.
 * @param error Receives the file and the cause of a failure, in at most `error_size` bytes.
 * @return 0 or -EACCES.
 */
int control_self_handshake(const struct rp_conf *conf, const struct rp_node_record *self,
	const char *peer_url, char *error, size_t error_size);

/**
 * Works as control_self_handshake(), but omits the test of the names, because only a running node
 * knows its addresses.
 */
int control_self_handshake_unnamed(const struct rp_conf *conf, char *error, size_t error_size);
