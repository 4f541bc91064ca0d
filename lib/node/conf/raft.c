/* SPDX-License-Identifier: Apache-2.0 */

/* Reads etcd's options for the members of a Raft cluster; see rp_conf_members() in conf.h. */

#include "conf_priv.h"

#include <stdio.h>
#include <string.h>

#define DEFAULT_PEER_URL "http://localhost:2380"

/* Appends a URL in its canonical form. Returns NULL, or the reason why the URL is refused. */
static const char *url_append(char urls[RP_CONF_MEMBER_URLS_BYTES], const char *url)
{
	size_t used = strlen(urls), left = RP_CONF_MEMBER_URLS_BYTES - used;
	struct rp_conf_endpoint e;
	char address[280];

	if (rp_conf_endpoint_parse(url, RP_CONF_PEER_PORT, &e) != 0 || e.is_unix ||
		rp_conf_endpoint_is_wildcard(&e))
		return "a peer URL is not [http://|https://]host:port with a host that other nodes can dial";
	rp_conf_endpoint_format(&e, address, sizeof(address));
	if (snprintf(urls + used, left, "%s%s%s", used ? "," : "", e.tls ? "https://" : "http://",
		    address) >= (int)left)
		return "the peer URLs of a member are longer than 511 bytes together; list fewer";
	return NULL;
}

static const char *entry_add(struct rp_conf_members *m, const char *entry)
{
	size_t length = strcspn(entry, "=");
	char name[sizeof(m->at[0].name)];
	unsigned i = 0;

	if (entry[length] != '=' || length >= sizeof(name))
		return "an entry is not name=URL";
	snprintf(name, sizeof(name), "%.*s", (int)length, entry);
	/* `etcdctl member add` prints no name for the members that have not started yet. */
	if (length == 0)
		i = m->count;
	while (i < m->count && strcmp(m->at[i].name, name) != 0)
		i++;
	if (i == RP_ARRAY_SIZE(m->at))
		return "the list has more than 32 members";
	m->count += i == m->count;
	strcpy(m->at[i].name, name);
	return url_append(m->at[i].urls, entry + length + 1);
}

/* Returns true if the comma-separated list contains `url`, which has `length` bytes. */
static bool list_has(const char *list, const char *url, size_t length)
{
	for (size_t n; *list; list += n + (list[n] == ','))
		if ((n = strcspn(list, ",")) == length && memcmp(list, url, n) == 0)
			return true;
	return false;
}

static bool lists_overlap(const char *a, const char *b)
{
	for (size_t n; *a; a += n + (a[n] == ','))
		if (list_has(b, a, n = strcspn(a, ",")))
			return true;
	return false;
}

void rp_conf_set_edge_host(struct rp_conf *conf, const char *host)
{
	snprintf(conf->memory->edge_host, sizeof(conf->memory->edge_host), "%s", host);
}

/* Adds an edge node that initial_cluster does not list. `advertised` has its URLs, or is empty. */
static const char *edge_entry_add(
	const struct rp_conf *conf, struct rp_conf_members *m, const char *advertised)
{
	const char *host = conf->memory->edge_host;
	struct rp_conf_endpoint e = {.host = "0.0.0.0", .port = RP_CONF_PEER_PORT};
	char address[280];

	if (m->count == RP_ARRAY_SIZE(m->at))
		return "the list has 32 members, which leaves no place for an edge node; list fewer";
	m->count++;
	snprintf(m->at[m->own].name, sizeof(m->at[0].name), "%s", conf->name);
	strcpy(m->at[m->own].urls, advertised);
	if (advertised[0] != '\0')
		return NULL;
	e.tls = strncmp(m->at[0].urls, "https:", strlen("https:")) == 0;
	if (conf->listen_peer_urls.count > 0)
		rp_conf_endpoint_parse(conf->listen_peer_urls.items[0], RP_CONF_PEER_PORT, &e);
	if (rp_conf_endpoint_is_wildcard(&e)) {
		m->lacks_own_host = host[0] == '\0';
		strcpy(e.host, m->lacks_own_host ? "localhost" : host);
	}
	rp_conf_endpoint_format(&e, address, sizeof(address));
	snprintf(m->at[m->own].urls, sizeof(m->at[0].urls), "%s%s", e.tls ? "https://" : "http://",
		address);
	return NULL;
}

const char *rp_conf_members(const struct rp_conf *conf, struct rp_conf_members *m)
{
	const struct rp_conf_list *advertised = &conf->initial_advertise_peer_urls;
	char own[RP_CONF_MEMBER_URLS_BYTES] = "";
	const char *fault = NULL;

	*m = (struct rp_conf_members){0};
	for (unsigned i = 0; !fault && i < advertised->count; i++)
		fault = url_append(own, advertised->items[i]);
	for (unsigned i = 0; !fault && i < conf->initial_cluster.count; i++)
		fault = entry_add(m, conf->initial_cluster.items[i]);
	if (!fault && m->count == 0) {
		if (advertised->count > 1)
			return "missing, although initial_advertise_peer_urls has several URLs; with data_dir, list only this node there, and all nodes here as name=URL";
		m->count = 1;
		snprintf(m->at[0].name, sizeof(m->at[0].name), "%s", conf->name);
		strcpy(m->at[0].urls, own[0] ? own : DEFAULT_PEER_URL);
		return NULL;
	}
	for (unsigned i = 0; !fault && i < m->count; i++)
		for (unsigned k = 0; k < i; k++)
			if (lists_overlap(m->at[i].urls, m->at[k].urls))
				fault = "two members have the same peer URL";
	while (m->own < m->count && strcmp(m->at[m->own].name, conf->name) != 0)
		m->own++;
	if (!fault && m->own == m->count && conf->edge)
		return edge_entry_add(conf, m, own);
	if (!fault && m->own == m->count)
		fault = "no entry has the name of this node; set the option name to one of the listed names";
	if (!fault && own[0] && !lists_overlap(own, m->at[m->own].urls))
		fault = "the entry of this node differs from initial_advertise_peer_urls; use the same URL";
	return fault;
}

bool rp_conf_is_clustered(const struct rp_conf *conf)
{
	if (conf->data_dir[0] == '\0')
		return conf->cluster[0] != '\0';
	return conf->initial_cluster.count + conf->initial_advertise_peer_urls.count +
		       conf->listen_peer_urls.count >
	       0;
}

int rp_conf_member_endpoint(const char *urls, struct rp_conf_endpoint *e)
{
	char first[RP_CONF_MEMBER_URLS_BYTES];

	snprintf(first, sizeof(first), "%.*s", (int)strcspn(urls, ","), urls);
	return rp_conf_endpoint_parse(first, RP_CONF_PEER_PORT, e);
}

bool rp_conf_peer_listener(const struct rp_conf *conf, unsigned i, struct rp_conf_endpoint *e)
{
	struct rp_conf_members m;

	if (conf->data_dir[0] == '\0' || !rp_conf_is_clustered(conf))
		return false;
	if (conf->listen_peer_urls.count > 0)
		return i < conf->listen_peer_urls.count &&
		       rp_conf_endpoint_parse(
			       conf->listen_peer_urls.items[i], RP_CONF_PEER_PORT, e) == 0;
	return i == 0 && !rp_conf_members(conf, &m) &&
	       rp_conf_member_endpoint(m.at[m.own].urls, e) == 0;
}
