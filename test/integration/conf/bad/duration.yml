# flags: --watch-progress-notify-interval=1m30 --watch-progress-notify-interval=-1s --watch-progress-notify-interval=.s --watch-progress-notify-interval=9999999999h
node: 00000000-0000-0000-0000-0000000000aa
watch_progress_notify_interval: 1w
