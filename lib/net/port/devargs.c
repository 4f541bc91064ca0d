/* SPDX-License-Identifier: Apache-2.0 */
/* Parsing and formatting of device strings, such as "net_memif0,role=server" or "0000:03:00.0". */
#include <ctype.h>
#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <rte_pci.h>

#include <base/util/units.h>

#include "port_priv.h"

/* Rewrites a PCI address in the form that the kernel and DPDK use: 0000:03:00.0. */
static bool normalize_pci_address(char *name, size_t size)
{
	struct rte_pci_addr address;

	if (!isxdigit((unsigned char)name[0]) || rte_pci_addr_parse(name, &address) != 0)
		return false;
	rte_pci_device_name(&address, name, size);
	return true;
}

bool port_mac_parse(const char *s, uint8_t mac[6])
{
	unsigned b[6];
	int used = 0;

	if (strlen(s) != 17 ||
		sscanf(s, "%2x:%2x:%2x:%2x:%2x:%2x%n", &b[0], &b[1], &b[2], &b[3], &b[4], &b[5],
			&used) != 6 ||
		used != 17)
		return false;
	for (unsigned i = 0; i < 6; i++)
		mac[i] = (uint8_t)b[i];
	return true;
}

static bool is_vdev_name(const char *s)
{
	if (strncmp(s, "net_", 4) != 0 || s[4] == '\0')
		return false;
	for (; *s; s++)
		if (!isalnum((unsigned char)*s) && *s != '_' && *s != '-')
			return false;
	return true;
}

static int parse_arg(
	struct port_device *d, const char *part, size_t length, char *error, size_t error_size)
{
	const char *eq = memchr(part, '=', length);
	size_t key_length = eq ? (size_t)(eq - part) : length;
	size_t value_length = eq ? length - key_length - 1 : 0;
	struct port_arg *a = &d->args[d->arg_count];

	if (!eq || key_length == 0)
		return port_fail(error, error_size, -EINVAL, "device %s: \"%.*s\" is not key=value",
			d->name, (int)length, part);
	if (d->arg_count >= PORT_ARGS_MAX || key_length >= sizeof(a->key) ||
		value_length >= sizeof(a->value))
		return port_fail(error, error_size, -EINVAL,
			"device %s: too many or too long arguments at \"%.*s\"", d->name,
			(int)length, part);
	snprintf(a->key, sizeof(a->key), "%.*s", (int)key_length, part);
	snprintf(a->value, sizeof(a->value), "%.*s", (int)value_length, eq + 1);
	if (port_device_arg(d, a->key))
		return port_fail(error, error_size, -EINVAL,
			"device %s: argument %s is given twice", d->name, a->key);
	d->arg_count++;
	return 0;
}

int port_device_parse(const char *text, struct port_device *d, char *error, size_t error_size)
{
	size_t length;

	*d = (struct port_device){0};
	if (!text)
		return port_fail(error, error_size, -EINVAL,
			"the port has no device; set its device option");
	length = strcspn(text, ",");
	if (length == 0 || length >= sizeof(d->name))
		return port_fail(error, error_size, -EINVAL,
			"device \"%s\": its name is empty or too long", text);
	memcpy(d->name, text, length);
	if (port_mac_parse(d->name, d->mac))
		d->bus = PORT_BUS_MAC;
	else if (normalize_pci_address(d->name, sizeof(d->name)))
		d->bus = PORT_BUS_PCI;
	else if (is_vdev_name(d->name))
		d->bus = PORT_BUS_VDEV;
	else
		return port_fail(error, error_size, -EINVAL,
			"device \"%s\" is neither a virtual device (net_memif0,...), a PCI address "
			"(0000:03:00.0) nor a MAC address",
			d->name);
	for (text += length; *text == ','; text += length) {
		int rc;

		text++;
		length = strcspn(text, ",");
		rc = parse_arg(d, text, length, error, error_size);
		if (rc < 0)
			return rc;
	}
	return 0;
}

const char *port_device_arg(const struct port_device *d, const char *key)
{
	for (unsigned i = 0; i < d->arg_count; i++)
		if (strcmp(d->args[i].key, key) == 0)
			return d->args[i].value;
	return NULL;
}

int port_device_set(struct port_device *d, const char *key, const char *value, bool over)
{
	struct port_arg *a = NULL;

	for (unsigned i = 0; i < d->arg_count && !a; i++)
		if (strcmp(d->args[i].key, key) == 0)
			a = &d->args[i];
	if (a && !over)
		return 0;
	if (!a) {
		if (d->arg_count >= PORT_ARGS_MAX)
			return -ENOSPC;
		a = &d->args[d->arg_count++];
	}
	if (snprintf(a->key, sizeof(a->key), "%s", key) >= (int)sizeof(a->key) ||
		snprintf(a->value, sizeof(a->value), "%s", value) >= (int)sizeof(a->value))
		return -ENOSPC;
	return 0;
}

bool port_device_is(const struct port_device *d, const char *condition)
{
	const char *eq = strchr(condition, '='), *value;
	char key[PORT_KEY_SIZE];

	if (!eq)
		return false;
	snprintf(key, sizeof(key), "%.*s", (int)(eq - condition), condition);
	value = port_device_arg(d, key);
	return value && strcmp(value, eq + 1) == 0;
}

int port_device_format_args(const struct port_device *d, char *text, size_t text_size)
{
	size_t length = 0;

	text[0] = '\0';
	for (unsigned i = 0; i < d->arg_count; i++) {
		int n = snprintf(text + length, text_size - length, "%s%s=%s", i > 0 ? "," : "",
			d->args[i].key, d->args[i].value);

		if (n < 0 || (size_t)n >= text_size - length)
			return -ENOSPC;
		length += (size_t)n;
	}
	return 0;
}
