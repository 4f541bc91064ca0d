/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The cluster version names the newest formats that the nodes of a cluster may use: frames, Raft
 * commands, settings and records on disk. Version N has the formats of release 0.N.
 */

/**
 * The oldest cluster version at which this release can run, and thus the oldest release that may
 * be a peer. The limit does not apply to stored data, which takes this version when it is opened.
 */
#define RP_CLUSTER_VERSION_MIN 11
/** The version of this release's own formats. */
#define RP_CLUSTER_VERSION_MAX 12
/** The version of every new cluster, until all its founders have published theirs. */
#define RP_CLUSTER_VERSION_FIRST 5
/** The oldest release whose data this release can read. The number never rises. */
#define RP_FOUNDING_VERSION_MIN 6

/** The key, in the bucket "meta" of a snapshot, of the version as a big-endian 64-bit number. */
#define RP_CLUSTER_VERSION_SNAPSHOT_KEY "ringpostClusterVersion"

/** The printf format of a cluster version. */
#define RP_CLUSTER_VERSION_FORMAT "0.%u"

/**
 * True if a cluster of this release may still be too old for the formats of `version`. Each gate
 * asks this first, so that the older formats cost a comparison at most.
 */
#define RP_IS_GATED(version) \
	(RP_CLUSTER_VERSION_MAX > RP_CLUSTER_VERSION_MIN && (version) > RP_CLUSTER_VERSION_MIN)
