/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Internet checksums of long buffers and mbuf chains. On x86-64 the implementation is chosen at run
 * time among SSE2, AVX2 and AVX-512 VNNI. Other CPUs use the scalar code in csum.h.
 */

#ifdef __x86_64__
#include <immintrin.h>
#endif

#include <base/util/units.h>
#include <net/ip/csum.h>

/* Maximum bytes in a pass, chosen so that the sum of signed words fits in 32 bits. */
#define CSUM_PASS_BYTES 65536u

#ifdef __x86_64__
/*
 * Reduces the vector lanes to a folded sum. The multiply-add instructions work on signed words, so
 * the loops subtract 0x8000 from each word by flipping the top bit. This function adds that bias
 * back for `words` words, and adds `rest`.
 */
static inline uint16_t csum_finish(__m128i sums, size_t words, uint32_t rest)
{
	uint32_t sum;

	sums = _mm_add_epi32(sums, _mm_shuffle_epi32(sums, 0x4e));
	sums = _mm_add_epi32(sums, _mm_shuffle_epi32(sums, 0xb1));
	sum = (uint32_t)_mm_cvtsi128_si32(sums) + 0x8000 * (uint32_t)words + rest;
	return (uint16_t)((sum + (sum << 16 | sum >> 16)) >> 16);
}

static uint16_t csum_by_16(const uint8_t *p, size_t length)
{
	const __m128i flip = _mm_set1_epi16(INT16_MIN), one = _mm_set1_epi16(1);
	size_t words = length / 16 * 8;
	__m128i sums = _mm_setzero_si128();

	for (; length >= 16; p += 16, length -= 16) {
		__m128i v = _mm_xor_si128(_mm_loadu_si128((const __m128i *)p), flip);

		sums = _mm_add_epi32(sums, _mm_madd_epi16(v, one));
	}
	return csum_finish(sums, words, rp_csum_fold(csum_tail(p, length)));
}

#define CSUM_AVX2 __attribute__((target("avx2,tune=haswell")))

CSUM_AVX2 static inline __m256i csum_pairs(__m256i sum, __m256i v, __m256i flip, __m256i one)
{
	sum = _mm256_add_epi32(sum, _mm256_madd_epi16(_mm256_xor_si256(v, flip), one));
	/* Prevent gcc from keeping a second copy of the sum. */
	__asm__("" : "+x"(sum));
	return sum;
}

/*
 * Narrows 256 bits to 128 and executes VZEROUPPER. gcc 12 omits that instruction before a call
 * within the same file, and the resulting AVX-SSE transitions cost more than a whole segment.
 */
CSUM_AVX2 static inline __m128i csum_narrow(__m256i v)
{
	__m128i low = _mm_add_epi32(_mm256_castsi256_si128(v), _mm256_extracti128_si256(v, 1));

	__asm__ volatile("" : "+x"(low));
	_mm256_zeroupper();
	return low;
}

/*
 * Sums at least 32 bytes with AVX2. The last 32 bytes are loaded first, and masked to the bytes
 * that the loops do not cover.
 */
CSUM_AVX2 static uint16_t csum_by_32(const uint8_t *p, size_t length)
{
	static const uint8_t mask[64] __attribute__((aligned(64))) = {[32 ... 63] = 0xff};
	const __m256i *v = (const __m256i *)p, *end = v + length / 32;
	__m256i flip = _mm256_set1_epi16(INT16_MIN), one = _mm256_set1_epi16(1);
	__m256i last = _mm256_loadu_si256((const __m256i *)(p + (length & ~1ul)) - 1);
	__m256i a = _mm256_setzero_si256(), b;

	/* Prevent gcc from rebuilding these constants in each loop. */
	__asm__("" : "+x"(flip), "+x"(one));
	last = _mm256_and_si256(last, _mm256_loadu_si256((const __m256i *)(mask + (length & 30))));
	b = csum_pairs(a, last, flip, one);
	for (size_t n = length / 256; n > 0; n--) {
		for (unsigned i = 0; i < 4; i++) {
			a = csum_pairs(a, _mm256_loadu_si256(v++), flip, one);
			b = csum_pairs(b, _mm256_loadu_si256(v++), flip, one);
		}
	}
	while (v < end)
		a = csum_pairs(a, _mm256_loadu_si256(v++), flip, one);
	return csum_finish(csum_narrow(_mm256_add_epi32(a, b)), length / 32 * 16 + 16,
		length & 1 ? p[length - 1] : 0);
}

/*
 * The VNNI version multiplies and accumulates in a single instruction. That instruction has a
 * latency of four cycles and issues twice per cycle, so eight accumulators keep the CPU busy.
 * 512-bit vectors would be no faster and would lower the clock of some CPUs. A masked load reads
 * the remainder and pads it with zeros.
 */
#define CSUM_VNNI __attribute__((target("avx2,avx512vl,avx512bw,avx512vnni,tune=haswell")))

CSUM_VNNI static inline __m256i csum_add_pairs(__m256i sum, __m256i v)
{
	v = _mm256_xor_si256(v, _mm256_set1_epi16(INT16_MIN));
	return _mm256_dpwssd_epi32(sum, v, _mm256_set1_epi16(1));
}

CSUM_VNNI static uint16_t csum_by_masks(const uint8_t *p, size_t length)
{
	size_t words = (length + 31) / 32 * 16;
	__m256i s[8] = {_mm256_setzero_si256()};

	for (unsigned i = 1; i < 8; i++)
		s[i] = s[0];
	for (; length >= 256; p += 256, length -= 256)
		for (unsigned i = 0; i < 8; i++)
			s[i] = csum_add_pairs(s[i], _mm256_loadu_si256((const __m256i *)p + i));
	for (; length >= 64; p += 64, length -= 64) {
		s[0] = csum_add_pairs(s[0], _mm256_loadu_si256((const __m256i *)p));
		s[1] = csum_add_pairs(s[1], _mm256_loadu_si256((const __m256i *)p + 1));
	}
	if (length >= 32) {
		s[2] = csum_add_pairs(s[2], _mm256_loadu_si256((const __m256i *)p));
		p += 32;
		length -= 32;
	}
	if (length > 0)
		s[3] = csum_add_pairs(s[3], _mm256_maskz_loadu_epi8((1u << length) - 1, p));
	for (unsigned i = 0; i < 4; i++)
		s[i] = _mm256_add_epi32(s[i], s[i + 4]);
	s[0] = _mm256_add_epi32(_mm256_add_epi32(s[0], s[1]), _mm256_add_epi32(s[2], s[3]));
	return csum_finish(csum_narrow(s[0]), words, 0);
}

static bool csum_supported(enum csum_method method)
{
	switch (method) {
	case CSUM_PLAIN:
	case CSUM_BY_16:
		return true;
	case CSUM_BY_32:
		return __builtin_cpu_supports("avx2");
	case CSUM_BY_MASKS:
		return __builtin_cpu_supports("avx512vnni") && __builtin_cpu_supports("avx512vl") &&
		       __builtin_cpu_supports("avx512bw");
	}
	return false;
}

static uint64_t csum_pass_by(enum csum_method method, const uint8_t *p, size_t length)
{
	switch (method) {
	case CSUM_PLAIN:
		break;
	case CSUM_BY_16:
		return csum_by_16(p, length);
	case CSUM_BY_32:
		return length < 32 ? csum_by_16(p, length) : csum_by_32(p, length);
	case CSUM_BY_MASKS:
		return csum_by_masks(p, length);
	}
	return rp_csum_few(p, length);
}

static uint16_t csum_pass(const uint8_t *p, size_t length)
{
	if (length < RP_CSUM_FEW)
		return rp_csum_fold(rp_csum_few(p, length));
	if (csum_supported(CSUM_BY_MASKS))
		return csum_by_masks(p, length);
	return csum_supported(CSUM_BY_32) ? csum_by_32(p, length) : csum_by_16(p, length);
}
#else
static bool csum_supported(enum csum_method method)
{
	return method == CSUM_PLAIN;
}

static uint64_t csum_pass_by(enum csum_method method, const uint8_t *p, size_t length)
{
	return rp_csum_few(p, length);
}

static uint16_t csum_pass(const uint8_t *p, size_t length)
{
	return rp_csum_fold(rp_csum_few(p, length));
}
#endif

bool csum_by(enum csum_method method, const void *data, size_t length, uint16_t *sum)
{
	if (!csum_supported(method) || length > CSUM_PASS_BYTES)
		return false;
	*sum = rp_csum_fold(csum_pass_by(method, data, length));
	return true;
}

/* Sums a buffer that is too long for a single pass. */
static uint16_t csum_passes(const uint8_t *p, size_t length)
{
	uint64_t sum = 0;

	for (; length > CSUM_PASS_BYTES; p += CSUM_PASS_BYTES, length -= CSUM_PASS_BYTES)
		sum = rp_csum_add(sum, csum_pass(p, CSUM_PASS_BYTES));
	return rp_csum_fold(rp_csum_add(sum, csum_pass(p, length)));
}

uint16_t rp_csum_bytes(const void *data, size_t length)
{
	return length > CSUM_PASS_BYTES ? csum_passes(data, length) : csum_pass(data, length);
}

uint16_t csum_scattered(const struct rte_mbuf *m, size_t offset, size_t length)
{
	uint64_t sum = 0;
	size_t done = 0;

	for (; m && length > 0; m = m->next) {
		size_t n;
		uint16_t part;

		if (offset >= m->data_len) {
			offset -= m->data_len;
			continue;
		}
		n = RP_MIN(length, (size_t)m->data_len - offset);
		part = rp_csum_bytes(rte_pktmbuf_mtod_offset(m, const uint8_t *, offset), n);
		/*
		 * The sum of a part that starts at an odd offset is byte-swapped (RFC 1071 section
		 * 2.B).
		 */
		sum += done & 1 ? __builtin_bswap16(part) : part;
		offset = 0;
		done += n;
		length -= n;
	}
	return rp_csum_fold(sum);
}
