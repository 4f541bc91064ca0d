/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Endpoint filters. An operator gives an address, with or without a port, to select TCP connections
 * or captured packets. The functions are pure, so any thread may call these functions.
 */

#include <stdbool.h>

#include <base/util/transport.h>

/** Size of a buffer for an IPv6 "[address]:port", or for an address with its prefix length. */
#define RP_ENDPOINT_FILTER_TEXT_SIZE 64

/**
 * Parses a filter.
 *
 * @param filter Receives the filter. Its family is 0 for an empty text, and its port is 0 if the
 *   text names no port.
 * @param text "", "10.0.0.1", "10.0.0.1:80", "fd00::1", "[fd00::1]" or "[fd00::1]:80".
 * @return 0, or -EINVAL if the text has none of these forms.
 */
int rp_endpoint_filter_parse(struct rp_endpoint *filter, const char *text);

/**
 * Tests an endpoint against a filter.
 *
 * @param filter Family 0 matches every endpoint. Port 0 matches every port of the address.
 * @return True if the endpoint matches.
 */
bool rp_endpoint_filter_match(const struct rp_endpoint *filter, const struct rp_endpoint *endpoint);
