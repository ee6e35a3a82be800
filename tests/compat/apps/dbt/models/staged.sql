SELECT * FROM public.orders
