/* SPDX-License-Identifier: Apache-2.0 */

/* The names of temporary queues, and the keys of an inbox's jobs. See inbox.h. */

#include <endian.h>
#include <string.h>

#include <model/inbox.h>
#include <model/key.h>

#define PREFIX_BYTES (sizeof(RP_INBOX_PREFIX) - 1)
#define MARK_BYTES (sizeof(RP_TEMPORARY_MARK) - 1)

/* Writes a number as eight lower-case hexadecimal digits, which are computed in one word. */
static void eight_digits_write(uint8_t *out, uint32_t number)
{
	const uint64_t each_byte = 0x0101010101010101;
	uint64_t digits = number, letters, text;

	/* Each step halves the groups of bits, until every byte has the value of one digit. */
	digits = (digits | digits << 16) & 0x0000ffff0000ffff;
	digits = (digits | digits << 8) & 0x00ff00ff00ff00ff;
	digits = (digits | digits << 4) & (0x0f * each_byte);
	/* An addition of 6 carries into the upper half of each byte that is above 9. */
	letters = ((digits + 6 * each_byte) >> 4) & each_byte;
	text = htobe64(digits + '0' * each_byte + letters * ('a' - '0' - 10));
	memcpy(out, &text, sizeof(text));
}

void rp_inbox_key_write(uint8_t out[RP_INBOX_KEY_BYTES], uint64_t job_id)
{
	eight_digits_write(out, (uint32_t)(job_id >> 32));
	eight_digits_write(out + RP_INBOX_KEY_BYTES / 2, (uint32_t)job_id);
}

/* Reverses eight_digits_write(). Other bytes than such digits yield an arbitrary number. */
static uint32_t eight_digits_read(const uint8_t *text)
{
	const uint64_t each_byte = 0x0101010101010101;
	uint64_t digits;

	memcpy(&digits, text, sizeof(digits));
	digits = be64toh(digits);
	/* Only a letter has bit 6, and its lower half is 9 below its value. */
	digits = (digits & (0x0f * each_byte)) + 9 * ((digits >> 6) & each_byte);
	digits = (digits | digits >> 4) & 0x00ff00ff00ff00ff;
	digits = (digits | digits >> 8) & 0x0000ffff0000ffff;
	return (uint32_t)(digits | digits >> 16);
}

uint64_t rp_inbox_key_read(struct rp_span key)
{
	uint8_t expected[RP_INBOX_KEY_BYTES];
	uint64_t id;

	if (key.length != RP_INBOX_KEY_BYTES)
		return 0;
	id = (uint64_t)eight_digits_read(key.data) << 32;
	id |= eight_digits_read(key.data + RP_INBOX_KEY_BYTES / 2);
	rp_inbox_key_write(expected, id);
	return memcmp(expected, key.data, sizeof(expected)) == 0 ? id : 0;
}

void rp_inbox_name_write(uint8_t out[RP_INBOX_NAME_BYTES], uint64_t node, uint64_t random)
{
	memcpy(out, RP_INBOX_PREFIX, PREFIX_BYTES);
	rp_inbox_key_write(out + PREFIX_BYTES, node);
	rp_inbox_key_write(out + PREFIX_BYTES + RP_INBOX_KEY_BYTES, random);
}

uint64_t rp_inbox_home(struct rp_span name)
{
	if (name.length != RP_INBOX_NAME_BYTES ||
		memcmp(name.data, RP_INBOX_PREFIX, PREFIX_BYTES) != 0)
		return 0;
	return rp_inbox_key_read((struct rp_span){name.data + PREFIX_BYTES, RP_INBOX_KEY_BYTES});
}

uint64_t rp_inbox_number(struct rp_span name)
{
	const uint8_t *number = name.data + PREFIX_BYTES + RP_INBOX_KEY_BYTES;

	return rp_inbox_key_read((struct rp_span){number, RP_INBOX_KEY_BYTES});
}

bool rp_queue_is_temporary(struct rp_span name)
{
	uint8_t uuid[RP_UUID_BYTES];
	const uint8_t *mark;

	if (rp_inbox_home(name) != 0)
		return true;
	if (name.length < MARK_BYTES + RP_UUID_TEXT_BYTES)
		return false;
	mark = name.data + name.length - RP_UUID_TEXT_BYTES - MARK_BYTES;
	if (memcmp(mark, RP_TEMPORARY_MARK, MARK_BYTES) != 0)
		return false;
	return rp_uuid_parse(mark + MARK_BYTES, RP_UUID_TEXT_BYTES, uuid) == 0;
}
