/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The folder `member`, in which etcd keeps its data and into which etcd's tool restores a snapshot.
 *
 * A new data directory imports that folder. The import then ends: the folder is renamed, and a
 * marker says that any further folder of that name has arrived later, and has not been imported.
 */

#include <cluster/storage/storage.h>

#define RP_ETCD_FOLDER "member"
/** The size of the name that the folder gets at the end of the import. */
#define RP_ETCD_FOLDER_NAME_BYTES 32

/** What the write-ahead log of a folder shows. */
enum rp_etcd_folder_origin {
	RP_ETCD_FOLDER_UNKNOWN, /**< The folder has no readable log. */
	RP_ETCD_FOLDER_RESTORED,
	RP_ETCD_FOLDER_USED, /**< etcd has run there, so the database may lack the last writes. */
};

/** Examines the folder with the path `folder`. Any thread may call this function. */
enum rp_etcd_folder_origin rp_etcd_folder_origin(const char *folder);

/** Returns true if the data directory has the folder. */
bool rp_etcd_folder_exists(const struct rp_storage *s);

/** Returns true if rp_etcd_folder_end_import() has succeeded in the data directory. */
bool rp_etcd_folder_has_import_ended(const struct rp_storage *s);

/**
 * Renames the folder if it exists, and creates the marker. An inspected directory stays unchanged.
 *
 * @param new_name Receives the folder's new name, or "".
 * @return 0, or the -errno of the renaming.
 */
int rp_etcd_folder_end_import(struct rp_storage *s, char new_name[RP_ETCD_FOLDER_NAME_BYTES]);
