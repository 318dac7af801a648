# NoLoss: a session began on n2 while the registrar n0 was unreachable. At the next CONNECT, the older session from n0 replaced it.
nodes 3
c0 connects to n0 v5 kept
c0 leaves
c1 connects to n0 v5 kept
c1 leaves
c2 connects to n0 v5 kept
c2 leaves
c3 connects to n0 v5 kept
c3 leaves
stall n0
c0 connects to n2 v3 kept
c0 subscribes a/+ 1
c1 connects to n2 v3 kept
c1 subscribes a/+ 1
c2 connects to n2 v3 kept
c2 subscribes a/+ 1
c3 connects to n2 v3 kept
c3 subscribes a/+ 1
heal
c0 connects to n2 v3 kept
c1 connects to n2 v3 kept
c2 connects to n2 v3 kept
c3 connects to n2 v3 kept
c4 connects to n1 v5 clean
c4 publishes a/b 1
