/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The name in a certificate that edge nodes share, because their addresses are not known in
 * advance. A peer accepts this name in place of an edge node's IP address, and never for a
 * permanent member. No host can have the name (RFC 6761, 6.4).
 */

#define RP_TLS_EDGE_NAME "edge.ringpost.invalid"
