/* SPDX-License-Identifier: Apache-2.0 */

/* Examines and retires the folder `member` of a data directory; see etcd_folder.h. */

#include <endian.h>
#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <stdio.h>
#include <unistd.h>

#include <base/util/protobuf.h>
#include <cluster/storage/etcd_folder.h>

#include "storage_priv.h"

#define IMPORTED RP_ETCD_FOLDER ".imported"
#define IMPORTED_MAX 1000
/* etcd's first log file. etcd deletes that file only after it has written several others. */
#define FIRST_WAL "0000000000000000-0000000000000000.wal"
/* A restore writes only small records: one for each member, and a few others. */
#define RECORD_BYTES_MAX 8192
/* The numbers of etcd's walpb.Record and raftpb.Entry. */
#define RECORD_FIELD_TYPE 1
#define RECORD_FIELD_DATA 3
#define RECORD_TYPE_ENTRY 2
#define ENTRY_FIELD_TERM 2

/* ---- etcd's log ---- */

/* Returns a field of a protobuf message, or a zeroed field. */
static struct rp_pb_field field_of(struct rp_span message, uint32_t number)
{
	struct rp_reader r = rp_pb_reader(message);
	struct rp_pb_field f;

	while (rp_pb_next(&r, &f)) {
		if (f.number == number)
			return f;
	}
	return (struct rp_pb_field){0};
}

/* A restore writes entries of the first term. Each write of a client follows an election. */
static bool follows_election(struct rp_span record)
{
	if (field_of(record, RECORD_FIELD_TYPE).value != RECORD_TYPE_ENTRY)
		return false;
	return field_of(field_of(record, RECORD_FIELD_DATA).bytes, ENTRY_FIELD_TERM).value > 1;
}

/*
 * Reads a log file. A frame has the length of its record in 56 bits, and pads the record to a
 * multiple of 8 bytes. Zeros follow the last frame.
 */
static enum rp_etcd_folder_origin examine_wal(FILE *wal)
{
	uint8_t record[RECORD_BYTES_MAX];
	uint64_t head;

	while (fread(&head, sizeof(head), 1, wal) == 1 && head != 0) {
		uint64_t bytes = le64toh(head) & ((UINT64_C(1) << 56) - 1);

		if (bytes > sizeof(record) || fread(record, (bytes + 7) / 8 * 8, 1, wal) != 1)
			return RP_ETCD_FOLDER_USED;
		if (follows_election((struct rp_span){record, bytes}))
			return RP_ETCD_FOLDER_USED;
	}
	return RP_ETCD_FOLDER_RESTORED;
}

enum rp_etcd_folder_origin rp_etcd_folder_origin(const char *folder)
{
	enum rp_etcd_folder_origin origin;
	char path[PATH_MAX];
	FILE *wal;

	snprintf(path, sizeof(path), "%s/wal/" FIRST_WAL, folder);
	wal = fopen(path, "re");
	if (!wal) {
		bool lacks_first_file = errno == ENOENT;

		snprintf(path, sizeof(path), "%s/wal", folder);
		if (lacks_first_file && access(path, F_OK) == 0)
			return RP_ETCD_FOLDER_USED;
		return RP_ETCD_FOLDER_UNKNOWN;
	}
	origin = examine_wal(wal);
	fclose(wal);
	return origin;
}

/* ---- the end of the import ---- */

static bool exists(const struct rp_storage *s, const char *name)
{
	return faccessat(s->directory_fd, name, F_OK, AT_SYMLINK_NOFOLLOW) == 0;
}

bool rp_etcd_folder_exists(const struct rp_storage *s)
{
	return exists(s, RP_ETCD_FOLDER);
}

bool rp_etcd_folder_has_import_ended(const struct rp_storage *s)
{
	return exists(s, STORAGE_IMPORT_ENDED);
}

static int rename_folder(struct rp_storage *s, char name[RP_ETCD_FOLDER_NAME_BYTES])
{
	snprintf(name, RP_ETCD_FOLDER_NAME_BYTES, IMPORTED);
	for (unsigned i = 2; i < IMPORTED_MAX && exists(s, name); i++)
		snprintf(name, RP_ETCD_FOLDER_NAME_BYTES, IMPORTED ".%u", i);
	if (renameat(s->directory_fd, RP_ETCD_FOLDER, s->directory_fd, name) != 0)
		return -errno;
	/* After a power failure, the marker must not lie beside the old name. */
	return fsync(s->directory_fd) == 0 ? 0 : -errno;
}

int rp_etcd_folder_end_import(struct rp_storage *s, char new_name[RP_ETCD_FOLDER_NAME_BYTES])
{
	int fd, rc = 0;

	new_name[0] = '\0';
	if (s->is_read_only)
		return 0;
	if (rp_etcd_folder_exists(s))
		rc = rename_folder(s, new_name);
	if (rc != 0)
		return rc;
	/* A node must start on a full disk, so the next start repeats a failed creation. */
	fd = openat(s->directory_fd, STORAGE_IMPORT_ENDED,
		O_WRONLY | O_CREAT | O_CLOEXEC | O_NOFOLLOW, 0600);
	if (fd >= 0)
		close(fd);
	return 0;
}
