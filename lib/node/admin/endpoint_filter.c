/* SPDX-License-Identifier: Apache-2.0 */

/* Parses and matches the endpoint filters that endpoint_filter.h describes. */

#include <arpa/inet.h>
#include <errno.h>
#include <string.h>

#include <cluster/membership/node_record.h>
#include <node/admin/endpoint_filter.h>

int rp_endpoint_filter_parse(struct rp_endpoint *e, const char *text)
{
	char address[INET6_ADDRSTRLEN + 2];
	size_t length = strlen(text);

	memset(e, 0, sizeof(*e));
	if (length == 0 || (rp_endpoint_parse(e, text) == 0))
		return 0;
	memset(e, 0, sizeof(*e));
	if (text[0] == '[' && text[length - 1] == ']') {
		text++;
		length -= 2;
	}
	if (length >= sizeof(address))
		return -EINVAL;
	memcpy(address, text, length);
	address[length] = '\0';
	if (inet_pton(AF_INET, address, e->addr) == 1)
		e->family = 4;
	else if (inet_pton(AF_INET6, address, e->addr) == 1)
		e->family = 6;
	else
		return -EINVAL;
	return 0;
}

bool rp_endpoint_filter_match(const struct rp_endpoint *filter, const struct rp_endpoint *e)
{
	return filter->family == 0 ||
	       (filter->family == e->family && (filter->port == 0 || filter->port == e->port) &&
		       memcmp(filter->addr, e->addr, e->family == 6 ? 16 : 4) == 0);
}
