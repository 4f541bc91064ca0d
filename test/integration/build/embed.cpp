// SPDX-License-Identifier: Apache-2.0
// A C++ program that runs a node with the flags of ringpostd and adds the HTTP path /embedded.
#include <iostream>
#include <string>

#include <ringpost/node.h>
#include <ringpost/service.h>

int main(int argc, char *argv[])
{
	rp_ringpost_config config{};
	rp_http_handler handler{};
	char error[1024];
	int status;

	config.argc = argc - 1;
	config.argv = argv + 1;
	config.signals = true;
	rp_ringpost *node = rp_ringpost_create(&config, &status, error, sizeof(error));
	if (!node) {
		std::cerr << error << '\n';
		return status;
	}
	handler.path = "/embedded";
	handler.on_request = [](rp_http_request *request, void *) {
		const std::string body = "from C++";

		rp_http_reply(request, 200, "text/plain", body.data(), body.size());
	};
	if (rp_grpc_server_add_http(rp_ringpost_server(node), &handler, 1) != 0)
		return 1;
	status = rp_ringpost_run(node);
	rp_ringpost_destroy(node);
	return status;
}
