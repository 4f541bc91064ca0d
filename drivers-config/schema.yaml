# SPDX-License-Identifier: Apache-2.0
# The schema of a driver file, in a subset of JSON Schema. Unlike in JSON Schema, a mapping accepts
# unknown keys only if it sets additionalProperties.
type: object
required: [driver, description, rings, wire, offloads, redial]
properties:
  driver: {type: string, maxLength: 31, description: "name of the DPDK driver; the file has the same name"}
  match:
    type: array
    items: {type: string, maxLength: 31}
    description: "the ethdev driver names (rte_eth_dev_info.driver_name) that the file applies to; at most 8"
  description: {type: string, maxLength: 255}
  binding: {type: string, enum: [vfio-pci, kernel, uio_hv_generic], description: "the kernel driver that a NIC needs: vfio-pci, its own (a bifurcated driver), or uio_hv_generic on VMBus; absent for virtual devices"}
  tested: {type: string, enum: [run, modelled, read], description: "run: the project's tests use the driver; modelled: the tests use this file on a virtual device that imitates some traits of the driver; read: the values come from documentation and source code only"}
  tested_note: {type: string, maxLength: 255, description: "what the driver was run on, or what was read"}
  remedy: {type: string, maxLength: 255, description: "advice that is appended to the error when the device cannot be added"}
  rings:
    type: object
    required: [rx, tx]
    properties:
      rx: {type: integer, minimum: 1, maximum: 32768, description: "receive descriptors per queue"}
      tx: {type: integer, minimum: 1, maximum: 32768, description: "transmit descriptors per queue"}
      keeps: {type: boolean, description: "the driver does not free the mbufs of its receive ring when the device is closed, so a reset only stops and starts the device"}
      tx_free: {type: integer, minimum: 0, maximum: 32768, description: "tx_free_thresh; 0 = the driver's default"}
  queues:
    type: object
    properties:
      max: {type: integer, minimum: 1, maximum: 256, description: "maximum number of queue pairs to use"}
      power_of_two: {type: boolean, description: "the number of queue pairs must be a power of two, so the port rounds the number down"}
      devarg: {type: string, maxLength: 31, description: "the device argument that sets the number of queue pairs"}
  wire:
    type: object
    properties:
      mtu_max: {type: integer, minimum: 68, maximum: 65535}
      set_mtu: {type: boolean, description: "the port also calls rte_eth_dev_set_mtu(), because the driver may not pass the configured MTU to the device"}
      isolated: {type: boolean, description: "the device is a virtual point-to-point link without other hosts"}
      own_mac: {type: boolean, description: "the port generates a MAC address instead of using that of the device"}
      mac_devarg: {type: boolean, description: "the device accepts a mac= argument, so it keeps its address when it is added again"}
      promiscuous: {type: boolean}
  offloads:
    type: object
    required: [checksum, chains]
    properties:
      checksum: {type: string, enum: [sw, hw], description: "the setting that checksum: auto selects"}
      checksum_trims: {type: boolean, description: "the checksum offload changes the transmitted mbuf, so frames are copied when it is on"}
      chains: {type: boolean, description: "false: frames are copied into one buffer"}
      external_by_va: {type: boolean, description: "the driver passes the virtual address of an external buffer to the device, so the port gets no such buffers while DPDK uses physical addresses"}
      scatter: {type: boolean, description: "false: the port does not enable scattered receive, which LRO needs; the default is true"}
      tso: {type: boolean, description: "the port may use TSO on this device"}
      lro: {type: boolean, description: "the port may use LRO on this device; the driver must mark each merged frame with RTE_MBUF_F_RX_LRO"}
      lro_bytes_max: {type: integer, minimum: 0, maximum: 65535, description: "largest merged frame, for a device that reserves this much of its receive ring for every frame and therefore uses LRO only with lro: on; 0 = the device's limit"}
      vhost: {type: boolean, description: "the device is a vhost back end: the port uses the transmit offloads that the peer has accepted, and sets the argument tso for LRO"}
  segments:
    type: object
    properties:
      frame_max: {type: integer, minimum: 0, maximum: 65535, description: "buffers in one frame without TSO; 0 = the limit that the device reports"}
      tso_max: {type: integer, minimum: 0, maximum: 65535, description: "buffers in one TSO frame; 0 = the limit that the device reports"}
      tso_segment_max: {type: integer, minimum: 0, maximum: 65535, description: "buffers within any one MSS-sized segment of a TSO frame, including the header; 0 = the limit that the device reports"}
      tso_buffer_bytes_max: {type: integer, minimum: 0, maximum: 65535, description: "bytes in one buffer of a TSO frame; 0 = 15360, which suits every NIC"}
  interrupts:
    type: object
    properties:
      rx: {type: boolean, description: "the driver's receive interrupts work, so an idle shard with shards.idle: adaptive sleeps until a frame arrives"}
      park: {type: boolean, description: "the driver's interrupt callbacks change the rings, so the shards are quiesced while a callback runs"}
  socket:
    type: object
    required: [devarg, bound_when]
    properties:
      devarg: {type: string, maxLength: 31, description: "device argument with the path of the unix socket"}
      bound_when: {type: string, maxLength: 63, description: "the argument=value that makes this end bind the socket"}
      abstract_when: {type: string, maxLength: 63, description: "the argument=value that makes the socket abstract instead of a file"}
  redial:
    type: object
    required: [action]
    properties:
      action: {type: string, enum: [none, restart, replug]}
      when: {type: string, maxLength: 63, description: "the argument=value for which the port redials; if absent, the port always redials"}
      after_ms: {type: integer, minimum: 100, maximum: 600000, description: "time that the link must be down before a redial, and between redials"}
  devargs: {type: object, additionalProperties: true, description: "default device arguments, which the device string can override"}
  quirks:
    type: array
    items: {type: string}
    description: "notes about the driver, for documentation only"
  sources:
    type: array
    items: {type: string}
    description: "where each value comes from: a DPDK guide or a source file"
