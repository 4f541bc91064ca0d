/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Implements rp_node_check() of node.h. The check follows the steps of create_all() in node.c, and
 * calls the same loaders and tests. A step that can fail because of the configuration or the host
 * needs a counterpart here, unless only DPDK or another member can judge it.
 */

#include <errno.h>
#include <stdio.h>
#include <string.h>
#include <unistd.h>

#include <net/port/pci.h>
#include <node/startup/node.h>
#include <node/startup/privileges.h>

#include "check_priv.h"
#include "node_priv.h"

void node_check_inputs(const struct rp_conf *conf, struct rp_conf_report *report)
{
	char error[RP_NODE_ERROR_SIZE];

	rp_control_check_options(conf, report);
	rp_control_check_credentials(conf, report);
	if (rp_privileges_check(conf, error, sizeof(error)) != 0)
		rp_conf_report_failure(report, RP_EXIT_START, error);
}

int node_check_port(const struct rp_conf *conf, const struct rp_conf_plan *plan, unsigned port,
	char *error, size_t error_size)
{
	struct rp_port_config c = node_port_config(conf, &conf->ports[port], plan->shards_count);
	size_t used = (size_t)snprintf(error, error_size, "ports[%u]: ", port);
	int rc = rp_port_check_host(
		&c, (uint64_t)plan->memory_mib << 20, error + used, error_size - used);
	struct rp_eal_config eal;

	if (rc != 0 || plan->hugepages)
		return rc;
	rp_eal_config_init(&eal);
	rp_port_allow_devices(&c, &eal);
	return rp_pci_check_ordinary_pages(&eal, plan->memory_mib, error + used, error_size - used);
}

static void check_ports(const struct rp_conf *conf, const struct rp_conf_plan *plan,
	bool is_running, struct rp_conf_report *report)
{
	char error[RP_NODE_ERROR_SIZE];

	for (unsigned i = 0; i < conf->ports_count; i++) {
		int rc = node_check_port(conf, plan, i, error, sizeof(error));

		if (rc == -EBUSY && is_running)
			rp_conf_report_warning(report, error);
		else if (rc != 0)
			rp_conf_report_failure(report, RP_EXIT_PORT, error);
	}
}

/*
 * Returns the option that shows that the node is running, or NULL. The most specific option that
 * the configuration has decides, because another node may have taken a TCP port.
 */
static const char *sign_of_running(const struct rp_conf *conf, bool is_data_dir_locked)
{
	char address[300];

	if (is_data_dir_locked)
		return "data_dir";
	/* The default directory proves nothing, since the node may run in another folder. */
	if (conf->data_dir[0] != '\0' && !rp_conf_data_dir_is_default(conf))
		return NULL;
	if (conf->admin_socket[0] != '\0') {
		snprintf(address, sizeof(address), "unix://%s", conf->admin_socket);
		return node_address_is_served(address) ? "admin_socket" : NULL;
	}
	for (unsigned i = 0; i < conf->listen_client_urls.count; i++)
		if (node_address_is_served(conf->listen_client_urls.items[i]))
			return "an address of listen_client_urls";
	return NULL;
}

/*
 * Returns true if data_dir is in the service's directory, and that directory is missing. That is
 * usual for an edge node that does not run, and the service's user could not create the directory.
 */
static bool awaits_service_directory(const struct rp_conf *conf)
{
	static const char prefix[] = SERVICE_DIRECTORY "/";

	return strncmp(conf->data_dir, prefix, strlen(prefix)) == 0 &&
	       access(SERVICE_DIRECTORY, F_OK) != 0;
}

/* Checks data_dir, and returns true if the node is running. */
static bool check_instance(const struct rp_conf *conf, struct rp_conf_report *report)
{
	char text[RP_NODE_ERROR_SIZE];
	int rc = conf->data_dir[0] != '\0' ? rp_control_data_check(conf, text, sizeof(text)) : 0;
	const char *sign = sign_of_running(conf, rc == -EBUSY);

	if (rc != 0 && rc != -EBUSY)
		rp_conf_report_failure(
			report, rc == -EPROTO ? RP_EXIT_VERSION : RP_EXIT_START, text);
	if (!sign)
		return false;
	snprintf(text, sizeof(text),
		"%s is in use, so this node seems to be running; stop the node to check its data "
		"too, and that its addresses, devices and memory are free",
		sign);
	rp_conf_report_warning(report, text);
	return true;
}

void rp_node_check(struct rp_conf *conf, struct rp_conf_report *report)
{
	struct rp_conf_host host;
	struct rp_conf_plan plan;

	node_check_inputs(conf, report);
	if (report->exit_code == RP_EXIT_OK)
		rp_control_check_own_certificate(conf, report);
	rp_conf_host_read(&host, conf);
	if (awaits_service_directory(conf))
		rp_conf_report_warning(report,
			"data_dir: " SERVICE_DIRECTORY
			" does not exist; create the directory, unless the systemd service starts the node");
	else
		host.is_node_running = check_instance(conf, report);
	rp_conf_resolve(conf, &host, node_need, &plan, report);
	if (plan.shards_count == 0)
		return;
	check_ports(conf, &plan, host.is_node_running, report);
	node_check_listeners(conf, &plan, host.is_node_running, report);
}
