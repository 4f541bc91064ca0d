# A node must never advertise a wildcard address.
node: 6f1b6c0e-3f0a-4a63-9a57-0d4b4a2f9e01
advertise_client_urls: http://0.0.0.0:2379,http://[0::0]:2379,http://10.0.0.1:2379
