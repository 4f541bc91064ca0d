name: "aÿ"
