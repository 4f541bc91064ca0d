# SPDX-License-Identifier: Apache-2.0
CFLAGS += -O2 -Wall -Wextra $(shell pkg-config --cflags libcurl jansson)
LDLIBS += $(shell pkg-config --libs libcurl jansson) -lmbedcrypto
PROGRAMS = producer worker job_requester job_worker

all: $(PROGRAMS)
$(PROGRAMS): client.o
client.o $(PROGRAMS:=.o): client.h
