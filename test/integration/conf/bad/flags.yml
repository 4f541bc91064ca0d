# flags: --links-per-pear 2 --links-listen=0 --term --check-configs stray --ports-3-device x --max-txn-ops=-1 --dump-config --links-tls=perhaps
term: 1
