/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Reads the cluster secret, the root password and URLs with passwords from files that other
 * accounts cannot access.
 */

#include <node/conf/conf.h>

#include <ctype.h>
#include <errno.h>
#include <fcntl.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include <base/util/secret_file.h>
#include <base/util/text_file.h>

#include "conf_priv.h"

#define URL_BYTES_MAX 4096
#define FILE_BYTES_MAX (2 * URL_BYTES_MAX)

/* Opens a regular file whose mode is safe. Returns the descriptor, or -EINVAL. */
static int private_file_open(const char *path, char *why, size_t why_size)
{
	/* O_NONBLOCK keeps a FIFO or a device at this path from blocking the start. */
	int fd = open(path, O_RDONLY | O_CLOEXEC | O_NONBLOCK);
	struct stat st;

	if (fd < 0 || fstat(fd, &st) < 0) {
		snprintf(why, why_size, "%s cannot be read: %s", path, strerror(errno));
		if (fd >= 0)
			close(fd);
		return -EINVAL;
	}
	if (!S_ISREG(st.st_mode) || !rp_secret_file_mode_is_safe(st.st_mode)) {
		snprintf(why, why_size,
			S_ISREG(st.st_mode)
				? "%s has mode %03o, so other users can access it; " RP_SECRET_FILE_REMEDY
				: "%s is not a regular file (mode %03o)",
			path, st.st_mode & 0777);
		close(fd);
		return -EINVAL;
	}
	return fd;
}

/* Reads a private file of `min` to `max` bytes, without its final line ends. Returns the length. */
static int private_file_read(
	const char *path, uint8_t *secret, int min, int max, char *why, size_t why_size)
{
	int fd = private_file_open(path, why, why_size), length;
	size_t file_bytes = 0;
	char *text;

	if (fd < 0)
		return fd;
	text = rp_text_file_read_fd(fd, FILE_BYTES_MAX, &file_bytes);
	if (!text)
		snprintf(why, why_size, "%s cannot be read: %s; expected %d to %d bytes", path,
			strerror(errno), min, max);
	close(fd);
	if (!text)
		return -EINVAL;
	length = (int)file_bytes;
	while (length > 0 && (text[length - 1] == '\n' || text[length - 1] == '\r'))
		length--;
	if (length < min || length > max) {
		snprintf(why, why_size, "%s holds %d bytes, expected %d to %d", path, length, min,
			max);
		length = -EINVAL;
	} else {
		memcpy(secret, text, (size_t)length);
	}
	rp_text_file_free(text, file_bytes);
	return length;
}

/* Returns why the content of a file is no password and no URL, or NULL. */
static const char *text_fault(const char *text, size_t length)
{
	if (rp_text_is_utf16((struct rp_span){(const uint8_t *)text, length}))
		return RP_TEXT_UTF16_ERROR;
	if (strlen(text) != length)
		return "contains a zero byte, expected text";
	if (rp_text_has_placeholder(text))
		return "contains a ${...}, which the node does not expand; write the value itself";
	return NULL;
}

/* Reads a private file with a text of 1 to `max` bytes, and terminates the text. */
static int private_text_read(const char *path, char *text, int max, char *why, size_t why_size)
{
	int length = private_file_read(path, (uint8_t *)text, 1, max, why, why_size);
	const char *fault;

	if (length < 0)
		return length;
	text[length] = '\0';
	fault = text_fault(text, (size_t)length);
	if (!fault)
		return 0;
	explicit_bzero(text, (size_t)length);
	snprintf(why, why_size, "%s %s", path, fault);
	return -EINVAL;
}

int rp_conf_secret_read(
	const char *path, uint8_t secret[RP_CONF_SECRET_BYTES_MAX], char *why, size_t why_size)
{
	return private_file_read(
		path, secret, RP_CONF_SECRET_BYTES_MIN, RP_CONF_SECRET_BYTES_MAX, why, why_size);
}

/* Returns true if a password, which is not empty, has white space that nobody would type. */
static bool has_stray_space(const char *password)
{
	const char *last = password + strlen(password) - 1;

	return strchr(password, '\n') || isspace((unsigned char)*password) ||
	       isspace((unsigned char)*last);
}

int rp_conf_password_read(
	const char *path, char password[RP_CONF_PASSWORD_BYTES_MAX + 1], char *why, size_t why_size)
{
	int rc = private_text_read(path, password, RP_CONF_PASSWORD_BYTES_MAX, why, why_size);

	if (rc < 0 || !has_stray_space(password))
		return rc;
	explicit_bzero(password, strlen(password));
	snprintf(why, why_size,
		"%s has a second line, or a space before or after the password; remove that", path);
	return -EINVAL;
}

/* Sets `*url` from the file at `path`, unless the path is empty. `option` names the path. */
static void url_file_read(struct rp_conf *conf, struct rp_conf_report *report, const char *option,
	const char *path, const char **url)
{
	const struct conf_place nowhere = {"", 0, 0};
	char text[URL_BYTES_MAX + 1], why[512];
	int rc;

	if (path[0] == '\0')
		return;
	if ((*url)[0] != '\0') {
		conf_report_add(report, RP_CONF_ERROR, nowhere, option,
			"the URL is also set directly; remove one of the two options");
		return;
	}
	rc = private_text_read(path, text, URL_BYTES_MAX, why, sizeof(why));
	if (rc < 0)
		conf_report_add(report, RP_CONF_ERROR, nowhere, option, "%s", why);
	else
		*url = conf_text_copy(conf->memory, text, strlen(text));
	explicit_bzero(text, sizeof(text));
}

void conf_read_url_files(struct rp_conf *conf, struct rp_conf_report *report)
{
	url_file_read(conf, report, "clickhouse_url_file", conf->clickhouse_url_file,
		&conf->clickhouse_url);
	url_file_read(
		conf, report, "postgres.url_file", conf->postgres.url_file, &conf->postgres.url);
	url_file_read(conf, report, "store.url_file", conf->store.url_file, &conf->store.url);
}
