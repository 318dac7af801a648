# The session comes from the replica, and moves on. Its last node has to fetch what the separated node has acknowledged.
seed 20261140
nodes 3
c1 connects to n0 v5 clean
c0 connects to n0 v5 kept
c0 subscribes # 1
c0 leaves
stall n0
outlast
c0 connects to n2 v5 kept
c0 leaves
c1 publishes b 2
c0 connects to n1 v5 kept
c0 leaves
settle
