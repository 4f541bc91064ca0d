node: 00000000-0000-0000-0000-0000000000aa
watch_progress_notify_interval: 5
