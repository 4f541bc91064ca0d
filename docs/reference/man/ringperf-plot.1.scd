ringperf-plot(1)

; SPDX-License-Identifier: Apache-2.0

# NAME

ringperf-plot - draw the latencies that ringperf has measured

# SYNOPSIS

*ringperf-plot* [*-o* _FILE_]... [*--raw*] _RESULT_...

# DESCRIPTION

ringperf-plot draws the latency percentiles of each _RESULT_, and the latency over time. A _RESULT_ is a file from
ringperf's *--json-file* or *--hgrm*. Only a JSON result has a time series. Each run has one colour in both diagrams.

Results of *ringperf job --load* are drawn as the p50 and p99 slowdown over the load, beside the ideal central queue.

The program requires matplotlib.

# OPTIONS

*-o*, *--output* _FILE_
	Write a .png or .svg file. The default is latency.png.

*--raw*
	Also draw the latency from the actual start of each operation, as a dashed line.

# SEE ALSO

*ringperf*(1)
