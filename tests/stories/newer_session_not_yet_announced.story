# OnlySubscribed, Routes: right after the heal, the registrar n0 did not know the newer session on n2, and named the older one.
nodes 3
c0 connects to n0 v5 kept
c0 subscribes a/b 1
c1 connects to n0 v5 kept
c1 subscribes a/b 1
c2 connects to n0 v5 kept
c2 subscribes a/b 1
c3 connects to n0 v5 kept
c3 subscribes a/b 1
stall n0
c0 connects to n2 v5 kept
c0 leaves
c1 connects to n2 v5 kept
c1 leaves
c2 connects to n2 v5 kept
c2 leaves
c3 connects to n2 v5 kept
c3 leaves
heal
c0 connects to n1 v5 kept
c1 connects to n1 v5 kept
c2 connects to n1 v5 kept
c3 connects to n1 v5 kept
