store: {url: "redis://localhost"}
