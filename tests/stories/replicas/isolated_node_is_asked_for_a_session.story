# Each node in turn is isolated while a client asks it for a session of another node. It gave an empty or outdated one.
nodes 3
c3 connects to n0 v5 clean
c0 connects to n0 v5 kept
c0 subscribes a 1
c0 leaves
c3 publishes a 1
stall n1
outlast
c0 connects to n1 v5 kept
c3 publishes a 1
settle
c0 connects to n0 v3 kept
c0 leaves
c3 publishes a 2
stall n2
c0 connects to n2 v3 kept
outlast
c0 connects to n2 v3 kept
settle
