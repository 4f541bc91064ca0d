/* SPDX-License-Identifier: Apache-2.0 */

/* Keeps received bytes for the listener. See tcp_input.h. */

#include <modules/nats/conn/output_priv.h>
#include <modules/nats/tcp_input.h>
#include <base/util/mbuf.h>

/*
 * The limit for all inputs of a stack. A port with the usual receive ring delivers up to 1,024 in a
 * loop iteration, of which the listener reads about half in the same iteration. The limit must stay
 * below half of RP_PORT_RX_MBUFS_EXTRA, because the clients' out-of-order data may take the other
 * half.
 */
#define MBUFS_MAX 1536

void nats_tcp_inputs_init(struct nats_tcp_inputs *all)
{
	*all = (struct nats_tcp_inputs){0};
	rp_list_init(&all->holders);
}

void nats_tcp_input_init(
	struct nats_tcp_input *input, struct nats_tcp_inputs *all, struct rp_nats_conn *conn)
{
	*input = (struct nats_tcp_input){.all = all, .conn = conn};
	rp_list_init(&input->link);
}

static void drop_first(struct nats_tcp_input *input)
{
	struct rte_mbuf *m = input->first;

	input->first = m->next;
	input->all->mbufs--;
	if (!input->first)
		rp_list_remove(&input->link);
	m->next = NULL;
	m->nb_segs = 1;
	rp_mbuf_free(m);
}

/* Copies the first mbuf of an input, and returns that mbuf to the port. */
static void release_first(struct nats_tcp_input *input)
{
	const struct rte_mbuf *m = input->first;
	struct rp_span bytes = {rte_pktmbuf_mtod(m, const uint8_t *), m->data_len};

	nats_bytebuf_write(input->conn, &input->copied, bytes);
	drop_first(input);
}

void nats_tcp_input_add(struct nats_tcp_input *input, struct rte_mbuf *chain)
{
	struct nats_tcp_inputs *all = input->all;

	if (input->first) {
		input->last->next = chain;
		rp_list_remove(&input->link);
	} else {
		input->first = chain;
	}
	for (struct rte_mbuf *m = chain; m; m = m->next) {
		input->last = m;
		all->mbufs++;
	}
	rp_list_push_back(&all->holders, &input->link);
	while (all->mbufs > MBUFS_MAX)
		release_first(rp_list_entry(all->holders.next, struct nats_tcp_input, link));
}

/* Works as nats_tcp_input_read() for the bytes that have been copied. */
static size_t read_copied(struct nats_tcp_input *input, uint8_t *out, size_t size)
{
	struct rp_span bytes = rp_bytebuf_span(&input->copied);

	bytes.length = RP_MIN(bytes.length, size);
	rp_span_write(out, bytes);
	rp_bytebuf_consume(&input->copied, bytes.length);
	if (input->copied.length == 0)
		nats_bytebuf_free(input->conn, &input->copied);
	return bytes.length;
}

size_t nats_tcp_input_read(struct nats_tcp_input *input, uint8_t *out, size_t size)
{
	size_t done = 0;

	if (input->copied.length > 0)
		done = read_copied(input, out, size);
	while (done < size && input->first) {
		struct rte_mbuf *m = input->first;
		uint16_t bytes = (uint16_t)RP_MIN(size - done, (size_t)m->data_len);

		memcpy(out + done, rte_pktmbuf_mtod(m, const void *), bytes);
		done += bytes;
		if (bytes == m->data_len) {
			drop_first(input);
		} else {
			m->data_off += bytes;
			m->data_len -= bytes;
		}
	}
	return done;
}

void nats_tcp_input_free(struct nats_tcp_input *input)
{
	while (input->first)
		drop_first(input);
	nats_bytebuf_free(input->conn, &input->copied);
}
