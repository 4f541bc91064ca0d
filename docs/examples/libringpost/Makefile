# SPDX-License-Identifier: Apache-2.0
CFLAGS += -O2 -Wall -Wextra $(shell pkg-config --cflags ringpost)
LDLIBS += $(shell pkg-config --libs ringpost)

all: producer worker job_requester job_worker
