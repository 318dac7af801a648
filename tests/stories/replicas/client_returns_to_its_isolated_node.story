# The isolated node must not replace the session that the majority has taken from the replica.
nodes 3
c3 connects to n0 v5 clean
c4 connects to n1 v5 clean
c0 connects to n0 v5 kept
c0 subscribes a 1
c0 leaves
stall n0
outlast
c0 connects to n1 v5 kept
c0 leaves
c4 publishes a 1
c0 connects to n0 v5 kept
c0 leaves
c3 publishes a 1
c4 publishes a 2
settle
