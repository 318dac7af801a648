# Acknowledged, Routes: the registrar n2 did not see n0 yet, where the session of c4 was, and named nobody to n1, which did. c4 had a second
# session then, and the older one when it came back to n0.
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
