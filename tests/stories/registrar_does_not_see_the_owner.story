# NoLoss, Routes: the registrar n2 did not see the owner n0 yet, so c4 got a second session on n1, and later the older one on n0.
nodes 3
c4 connects to n0 v5 kept
c0 connects to n0 v5 kept
c1 connects to n0 v5 kept
c2 connects to n0 v5 kept
cut n0 n2
outlast
heal
c4 connects to n1 v5 kept
c0 connects to n1 v5 kept
c1 connects to n1 v5 kept
c2 connects to n1 v5 kept
c4 subscribes +/b 1
c0 subscribes +/b 1
c1 subscribes +/b 1
c2 subscribes +/b 1
stall n0
c4 connects to n0 v5 kept
