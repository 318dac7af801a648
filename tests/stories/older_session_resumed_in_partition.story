# OnlySubscribed, Routes: n0 cannot reach n2 and resumes its own, older session. The checker confused it with the newer one on n2.
nodes 3
c0 connects to n0 v5 kept
c0 subscribes a/# 1
cut n0 n2
c0 connects to n2 v3 kept
c0 connects to n0 v5 kept
heal
c1 connects to n1 v5 kept
c1 publishes a/b 1
c1 publishes a/b 1
