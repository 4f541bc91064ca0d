/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The certificate authority of `ringpostctl init`. All keys are P-256, and the certificates have
 * the extensions that RFC 5280 demands, so that strict clients accept them.
 */

#include <stdbool.h>
#include <stddef.h>

/** The size of the text of authority_id(), with the terminator. */
#define AUTHORITY_ID_BYTES 17

/** A certificate and its private key in PEM. Release with identity_free(). */
struct identity {
	char *certificate, *key;
};

/** Creates a self-signed CA. Returns 0, or 1 after printing an error. */
int authority_create(struct identity *ca);

/** Returns NULL if a CA can sign, and otherwise a static text with the cause. */
const char *authority_fault(const struct identity *ca);

/** Writes hexadecimal digits that tell a valid CA from all others. */
void authority_id(const struct identity *ca, char id[AUTHORITY_ID_BYTES]);

/**
 * Creates a key and a certificate with which a node is both a server and a client.
 *
 * @param ca A CA without a fault.
 * @param hosts The `count` subject alternative names: DNS names or IP addresses, without commas.
 *   The first is the node's name. A text that is empty or repeats the previous one is skipped.
 * @return 0, or 1 after printing an error.
 */
int authority_issue(
	const struct identity *ca, const char *const *hosts, size_t count, struct identity *node);

/**
 * Creates the key and the certificate that all edge nodes share, as authority_issue() does. The
 * certificate names RP_TLS_EDGE_NAME for the peers, and the loopback addresses for local clients.
 */
int authority_issue_edge(const struct identity *ca, struct identity *node);

/** Erases the key, and frees both texts. Either text may be NULL. */
void identity_free(struct identity *identity);

/** Returns true if a text is an IPv4 or an IPv6 address. */
bool is_ip_address(const char *text);
