/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Judges the packets that a link loses on the way to the peer. See "Lossy links" in
 * proto/wire-protocol.md.
 *
 * A retransmission counts as a loss, except in these cases:
 * - The peer reports a duplicate (D-SACK), as after reordering or a pause.
 * - The packet follows a large packet that was retransmitted, because a full buffer drops the whole
 *   tail of a burst.
 * - The peer has been silent, which only links.dead_after_ms judges.
 *
 * An idle link sends a few packets in a second, and a busy link a million, so no fixed window suits
 * both. A *score* instead sums the losses beyond a tolerated share of the packets, and never falls
 * below 0 (a CUSUM test). Each sample adds only a little, so a high score also takes seconds.
 */

#include "link_priv.h"

#define SAMPLE_NS (500 * RP_NS_PER_MS)

/* A link is reported from this score until the score is 0 again. */
#define NOTICE_SHARE 0.02f
#define NOTICE_STEP 1.0f
#define NOTICE_SCORE 5.0f
#define NOTICE_SCORE_MAX 7.0f

/* A bundle is very lossy at the highest score. A monitor is clean below a quarter of that. */
#define SEVERE_SHARE 0.1f
#define SEVERE_STEP 2.0f
#define SEVERE_SCORE 12.0f

/* The signs of congestion; see is_congested(). */
#define BUSY_BYTES_PER_S (256u << 10)
#define OPENERS_MIN 10
#define OPENERS_LOST_SHARE 0.07f

/* The weight that the sums keep at each sample. */
#define SUM_DECAY 0.95f

static float score_add(float score, float excess, float step_max, float score_max)
{
	float sum = score + RP_MIN(excess, step_max);

	return sum < 0 ? 0 : RP_MIN(sum, score_max);
}

/* Returns true if a full buffer, which can drop as much as a bad cable, explains the losses. */
static bool is_congested(const struct link_loss *loss, uint64_t bytes, uint64_t elapsed_ns)
{
	/* A bad cable stalls TCP, or shows in the quieter direction of the link. */
	if (bytes >= BUSY_BYTES_PER_S * elapsed_ns / RP_NS_PER_S)
		return true;
	/* A buffer drops the packets of bursts. A cable also drops those between the bursts. */
	return loss->openers >= OPENERS_MIN &&
	       loss->openers_lost < OPENERS_LOST_SHARE * loss->openers;
}

/* Adds the traffic since the last sample to the scores and the sums. */
static void loss_sample(struct link_line *line, struct rp_conn_sent sent, uint64_t now_ns)
{
	struct link_loss *loss = &line->loss;
	const struct rp_conn_sent before = loss->sent;
	uint64_t elapsed_ns = now_ns - loss->sampled_ns;
	float packets = (float)(sent.packets - before.packets);
	float lost = (float)(int32_t)(sent.losses - before.losses);
	float openers_lost = (float)(int32_t)(sent.opener_losses - before.opener_losses);
	float decay = loss->notice_score > 0 ? SUM_DECAY : 0;

	loss->sent = sent;
	loss->sampled_ns = now_ns;
	/* The peer may have paused. Only links.dead_after_ms judges silence. */
	if (now_ns - line->heard_ns > 2 * elapsed_ns)
		return;
	loss->packets = loss->packets * decay + packets;
	loss->lost = loss->lost * decay + lost;
	loss->openers = loss->openers * decay + (float)(sent.openers - before.openers);
	loss->openers_lost = loss->openers_lost * decay + openers_lost;
	loss->notice_score = score_add(
		loss->notice_score, lost - NOTICE_SHARE * packets, NOTICE_STEP, NOTICE_SCORE_MAX);
	if (loss->notice_score == 0 || loss->notice_score >= NOTICE_SCORE)
		loss->is_noticed = loss->notice_score > 0;
	/* A monitor must not pass for clean merely because its tests are large. */
	if (!link_is_monitor(line->link) &&
		is_congested(loss, sent.bytes - before.bytes, elapsed_ns))
		lost = 0;
	loss->severe_score = score_add(
		loss->severe_score, lost - SEVERE_SHARE * packets, SEVERE_STEP, SEVERE_SCORE);
}

uint8_t link_loss_review(struct link_line *line, uint64_t now_ns)
{
	const struct rp_conn *conn = line->conn->conn;
	const struct link_loss *loss = &line->loss;
	float percent;

	if (!conn->transport->ops->sent || now_ns - loss->sampled_ns < SAMPLE_NS)
		return 0;
	loss_sample(line, conn->transport->ops->sent(conn), now_ns);
	if (!loss->is_noticed || loss->packets < 1)
		return 0;
	percent = RP_MIN(100 * loss->lost / loss->packets, 100.0f);
	return (uint8_t)RP_MAX(percent, 1.0f);
}

bool link_loss_is_severe(const struct link_line *line)
{
	return line->loss.severe_score >= SEVERE_SCORE;
}

bool link_loss_is_low(const struct link_line *line)
{
	return line->loss.severe_score < SEVERE_SCORE / 4;
}
