# A fenced node closes with 0x89, also if the client waits for a commit.
seed 20261306
nodes 3
c5 connects to n2 v5 clean
c6 connects to n1 v5 clean
slow n2 n1 20
c7 connects to n2 v5 clean
c7 subscribes $share/s/a/b 1
c6 subscribes $share/s/a/b 1
c6 leaves
c5 publishes a/b 1
c5 publishes a/b 1
c0 connects to n1 v5 clean
c1 connects to n1 v5 clean
c2 connects to n1 v5 kept
c1 subscribes $share/g/a/# 0
c4 connects to n2 v5 clean
cut n0 n2
c3 connects to n2 v3 kept
c1 subscribes a/+ 2
c1 publishes b 0 retained
c0 connects to n0 v5 clean
settle
c1 subscribes a 2
cut n2 n1
c3 subscribes a/+ 1
c2 publishes a/c 2 retained
c1 unsubscribes #
c1 sends a/c 0
heal
c3 publishes a/b 0
c1 publishes a/c 2
c0 sends a 2
c2 subscribes b 0
silence n1 n0
c3 subscribes $share/g/a/# 1
c0 sends a/b 0
c3 subscribes a/+ 2
c2 subscribes a/+ 0
heal
c0 publishes a 0
c3 subscribes a/b 0
