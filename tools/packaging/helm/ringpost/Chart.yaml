# SPDX-License-Identifier: Apache-2.0
apiVersion: v2
name: ringpost
description: A Raft cluster of Ringpost, the work-queue and job dispatcher
type: application
version: 0.12.0
appVersion: 0.12.0
