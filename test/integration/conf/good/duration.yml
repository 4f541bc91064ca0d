# flags: --experimental-watch-progress-notify-interval 1h.5m1.25s
node: 00000000-0000-0000-0000-0000000000aa
watch-progress-notify-interval: 5000000000
