# Only n0 was partitioned from n1. Its replica lacked the last subscription of c4, and n2 imported it although n2 reached n1.
nodes 3
c5 connects to n2 v5 clean
c6 connects to n1 v5 clean
slow n2 n1 20
c6 subscribes b 1
c5 publishes b 1
c6 unsubscribes b
c0 connects to n0 v3 clean
c1 connects to n1 v3 clean
c2 connects to n1 v3 clean
c4 connects to n1 v5 kept
c2 subscribes a 0
cut n0 n1
c0 sends a/b 2 retained
c4 subscribes $share/g/a 0
c1 connects to n0 v5 clean
c4 connects to n2 v3 kept
heal
c0 clears b
c3 connects to n2 v3 kept
c3 connects to n1 v5 clean
c3 leaves
c0 publishes a/c 2
c4 subscribes a 1
